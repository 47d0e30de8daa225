// Package lab emulates a wide-area network on one machine. Each node is a network namespace with a TUN device.
// A switch in this process forwards their packets and applies inter-region latency, loss, jitter, bandwidth
// limits, NAT and partitions. The namespaces run the real binary with real sockets, files and the kernel's
// network stack.
//
// Unlike node/devcluster, it can test process crashes, full disks, address changes and kernel queues. It
// avoids containers, which are too heavy a requirement for tests, and netem, which many kernels lack.
//
// The lab is for tests and benchmarks only. It needs Linux, the ip command, and either root or CAP_SYS_ADMIN
// and CAP_NET_ADMIN; see Supported. Nodes share the machine's CPUs, clock and, by default, disk. Only IPv4 is
// supported.
//
// Namespaces and devices are anonymous, so the kernel removes them and kills their processes even if the lab
// crashes. Only the directory may remain. Use `nsenter -n -t PID` to enter a node's namespace.
//
// The switch consists of network.go (routing), link.go (link properties), queue.go (delivery order) and nat.go.
// namespace.go, tun.go and timer.go wrap kernel features. Each node has one thread and one reader goroutine,
// and one more goroutine delivers packets. Close stops them all.
package lab
