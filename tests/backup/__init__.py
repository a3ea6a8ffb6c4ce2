"""Backups to files and repositories, schedules, restores, and the recovery from a lost majority."""
