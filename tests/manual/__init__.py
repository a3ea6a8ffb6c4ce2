"""The commands of the README and the manual, typed as a reader types them."""
