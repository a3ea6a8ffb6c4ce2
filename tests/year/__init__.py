"""A production cluster's first year, and the runbooks, on five hosts with the package."""
