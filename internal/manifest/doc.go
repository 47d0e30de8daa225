// Package manifest has the pure rules about manifests: which stores a function has, whom it may call, which hosts it
// serves, and the behaviour that follows from several keys or from their absence. It does no I/O. The type Manifest is in
// the root package, and package bundle parses and validates it.
package manifest
