"""What the Python test programs share. Only `records` needs more than the standard library."""
