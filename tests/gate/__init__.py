"""The checks of the checks: whatever fails, is skipped or stays undecided must turn them red."""
