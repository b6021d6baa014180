"""The questions of `all.py`. Each is a function whose docstring has its title and its method, and which yields rows."""
