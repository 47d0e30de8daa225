// Package containers runs the examples in examples/containers, and tests Lambda's Runtime API with AWS's own clients. Run
// it with `make test-languages`. The images of base.sh take the place of the public ones that the examples name.
package containers
