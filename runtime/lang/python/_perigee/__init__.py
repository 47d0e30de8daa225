"""The private runtime that connects a Python program to the host. Programs use the package perigee instead.

Every request runs in a new copy of the snapshot that is taken after server.start, so module variables hold the state of
one request. Modules that only some programs need are imported on demand.
"""
