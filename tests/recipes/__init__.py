"""The pages of docs/recipes, with the real applications."""
