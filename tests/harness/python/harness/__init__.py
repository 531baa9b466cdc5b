"""What the Python test programs share. Only `cluster`, `load` and `records` need more than the standard library."""
