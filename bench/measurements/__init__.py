"""The subcommands of scripts/measure.

Each module begins with its method, and has the functions `add_arguments` and `main`.
"""
