"""The end-to-end tests. README.md explains how to run and write them."""
