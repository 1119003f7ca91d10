"""The acceptance tests, one topic in each file. `make kubernetes` runs them."""
