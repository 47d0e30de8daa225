package osnet

// The functions in rawfd*.go work with bare file descriptors, which nodes pass to their successors and receive from the sandbox service.
// Windows has neither, so every call fails there.
