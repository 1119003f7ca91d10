"""The proofs, one topic in each file. `make kubernetes` runs them."""
