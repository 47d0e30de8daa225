package osnet

// This part of the package works with bare file descriptors, which nodes pass to their successors and receive from the sandbox service.
// Windows has neither, so every call fails there.
