"""`quorate verify` and `quorate check`, against Quorate and against its rivals."""
