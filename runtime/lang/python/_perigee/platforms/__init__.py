"""Adapters for programs that were written for a particular platform or framework."""
