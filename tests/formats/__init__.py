"""What earlier builds have written stays readable. The generators of those fixtures are here too."""
