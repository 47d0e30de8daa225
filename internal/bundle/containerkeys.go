package bundle

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// ContainerWasm is the value of Manifest.Wasm for a container, because earlier releases require that key in records.
const ContainerWasm = "(container)"

// Limits of every image. A node's max_image is usually lower.
const (
	MaxLayers     = 127 // as in Docker
	MaxLayerBytes = 16 * perigee.GiB
)

const (
	maxPort            = 65535
	minCPU, maxCPU     = 0.01, 1024
	minContainerMemory = 8 * perigee.MiB
	maxContainerMemory = 4096 * perigee.GiB
	minContainerDisk   = perigee.MiB
	maxScratchPaths    = 32
)

// memoryCeiling returns the largest value of limits.memory.
func memoryCeiling(m *perigee.Manifest) perigee.Bytes {
	if m.Container != nil {
		return maxContainerMemory
	}
	return maxMemory
}

// Architectures returns the architectures for which there are Linux nodes.
func Architectures() []string { return []string{"amd64", "arm64"} }

// applyContainerDefaults sets the defaults that differ for a container.
func applyContainerDefaults(m *perigee.Manifest, doc *strict.Doc) {
	if m.Container == nil {
		return
	}
	if m.Wasm == "" {
		m.Wasm = ContainerWasm
	}
	if !doc.Has("limits.memory") {
		m.Limits.Memory = perigee.DefaultContainerMemory
	}
}

// checkWrittenContainerKeys rejects the values in the table with this prefix that would be taken for an omitted key.
func (c *manifestChecker) checkWrittenContainerKeys(table *perigee.Manifest, doc *strict.Doc, prefix string) {
	if doc.Has(prefix + "isolation") {
		c.addProblem(prefix+"isolation", "this key does not apply to [container]: %s", isolationAdvice)
	}
	if table.Container == nil {
		return
	}
	if doc.Has(prefix+"container.idle") && table.Container.Idle == 0 {
		c.addProblem(prefix+"container.idle", `use "1s" or more, or placement.warm to keep instances running`)
	}
	if doc.Has(prefix+"container.disk") && table.Container.Disk == 0 {
		c.addProblem(prefix+"container.disk", `use %s or more, or container.files = "memory"`, minContainerDisk)
	}
	if doc.Has(prefix+"container.startup") && table.Container.Startup == 0 {
		c.addProblem(prefix+"container.startup", `use "1s" or more`)
	}
}

const isolationAdvice = "remove it, because a process keeps its memory between requests"

// checkContainer checks [container] and limits.cpu.
func (c *manifestChecker) checkContainer(m *perigee.Manifest) {
	container, cpu := m.Container, m.Limits.CPU
	if cpu != 0 && !m.NeedsSandbox() {
		c.addProblem("limits.cpu", "this key applies only to [container] and V8: use limits.fuel or limits.timeout for WebAssembly")
	} else if cpu != 0 && !(cpu >= minCPU && cpu <= maxCPU) { // also refuses NaN
		c.addProblem("limits.cpu", "%v is out of range: use %v to %v cores, or 0 for no quota", cpu, minCPU, maxCPU)
	}
	if container == nil {
		return
	}

	if m.Limits.Memory < minContainerMemory {
		c.addProblem("limits.memory", "%s is too little to start a container: use %s or more", m.Limits.Memory, minContainerMemory)
	}

	if container.Image == "" || len(container.Image) > maxPathBytes || strings.ContainsFunc(container.Image, isInvalidPathRune) {
		c.addProblem("container.image", `name an image in a registry, such as "node:26-slim", or write "docker-archive:FILE" or "oci:DIR"`)
	}

	// The key is optional, and may name the manifest's own directory. checkPath refuses both cases.
	if err := checkPath(container.Add); container.Add != "" && path.Clean(container.Add) != "." && err != nil {
		c.addProblem("container.add", "%v", err)
	}

	c.addIfError("container.entrypoint", command.CheckArgs(container.Entrypoint))
	c.addIfError("container.run_entrypoint", command.CheckArgs(container.RunEntrypoint))
	c.addIfError("container.command", command.CheckArgs(container.Command))
	if container.Workdir != "" {
		c.checkImagePath("container.workdir", container.Workdir)
	}
	c.checkContainerFiles(container)

	if container.Port < 0 || container.Port > maxPort {
		c.addProblem("container.port", "%d is out of range: use 1 to %d", container.Port, maxPort)
	}
	for i, arch := range container.Architectures {
		c.checkEmptyOrOneOf(fmt.Sprintf("container.architectures[%d]", i), arch, Architectures()...)
	}

	c.checkEmptyOrOneOf("container.protocol", container.Protocol, perigee.ProtocolHTTP, perigee.ProtocolH2C, perigee.ProtocolLambda, perigee.ProtocolNone)
	if m.IsBackgroundWorker() {
		c.checkBackgroundWorker(m)
	}

	c.checkContainerTime("container.startup", container.Startup, 5*time.Minute)
	c.checkContainerTime("container.idle", container.Idle, 30*24*time.Hour)
	c.refuseKeysBesideContainer(m)

	// Images is not a key of perigee.toml. The build fills it in, so its problems are reported under container.image.
	for _, image := range container.Images {
		c.checkImage(image)
	}
	if len(container.Images) > len(Architectures()) {
		c.addProblem("container.image", "there are %d images: use one for each architecture", len(container.Images))
	}
}

func (c *manifestChecker) checkImagePath(key, value string) {
	if !path.IsAbs(value) || len(value) > maxPathBytes || strings.ContainsFunc(value, isInvalidPathRune) {
		c.addProblem(key, `%s is not an absolute path in the image: write it like "/app"`, quote(value))
	}
}

func (c *manifestChecker) checkContainerFiles(k *perigee.Container) {
	switch {
	case k.AddTo == "":
	case k.Add == "":
		c.addProblem("container.add_to", "there is nothing to add: set container.add, or remove the key")
	case path.Clean(k.AddTo) == "/":
		c.addProblem("container.add_to", `name a directory below the root, such as "/var/www/html"`)
	default:
		c.checkImagePath("container.add_to", k.AddTo)
	}
	c.checkEmptyOrOneOf("container.files", k.Files, perigee.FilesOnDisk, perigee.FilesInMemory)
	if k.Disk != 0 && k.Files == perigee.FilesInMemory {
		c.addProblem("container.disk", "files in memory count toward limits.memory: remove this key or container.files")
	} else if k.Disk != 0 && k.Disk < minContainerDisk {
		c.addProblem("container.disk", "%s is too little: use %s or more", k.Disk, minContainerDisk)
	}
	if len(k.Scratch) > maxScratchPaths {
		c.addProblem("container.scratch", "there are %d paths: list at most %d", len(k.Scratch), maxScratchPaths)
	}
	for i, name := range k.Scratch {
		key := fmt.Sprintf("container.scratch[%d]", i)
		c.checkImagePath(key, name)
		if strings.Contains(name, "*") {
			c.addProblem(key, "wildcards are not supported: name a file or a directory")
		}
	}
}

func (c *manifestChecker) checkContainerTime(key string, value perigee.Duration, most time.Duration) {
	if d := time.Duration(value); d != 0 && (d < time.Second || d > most) {
		c.addProblem(key, "%s is out of range: use 1s to %s", value, perigee.Duration(most))
	}
}

// refuseKeysBesideContainer rejects the keys that a container would ignore. Those that need source have their own checks.
func (c *manifestChecker) refuseKeysBesideContainer(m *perigee.Manifest) {
	isLambda := m.Container.Protocol == perigee.ProtocolLambda
	refuse := func(key string, used bool, advice string) {
		if used {
			c.addProblem(key, "this key does not apply to [container]: %s", advice)
		}
	}
	refuseLocalReads := func(prefix, reads string) {
		refuse(prefix+"reads", reads == "local", "remove it, because a node cannot tell which request of a shared process must see which writes")
	}
	refuse("source", m.Source != "", "put the program into the image with container.add")
	refuse("wasm", m.Source == "" && m.Wasm != ContainerWasm, "remove one of them")
	refuse("files", m.Files != "", "serve the files from the program, or deploy them as a function with its own route")
	refuse("include", len(m.Include) > 0, "use container.add, and name only paths below it")
	refuse("next", m.Next != "" && m.Next != upstreamStaticFiles, "list the origin under outbound, and call it from the program")
	refuse("isolation", m.Isolation != "" && m.Isolation != isolationPerRequest, isolationAdvice)
	refuse("limits.fuel", m.Limits.Fuel != 0, "use limits.cpu")
	refuse("objects", len(m.Objects) > 0, "put the Durable Objects into a JavaScript function, and call that")
	refuse("args", len(m.Args) > 0, "use container.command")
	refuse("async_stacks", m.AsyncStacks != nil, "remove it")
	refuse("startup_hooks", m.StartupHooks != nil, "remove it")
	refuse("engine_pydantic", m.EnginePydantic, "remove it")
	refuse("wrangler", m.Wrangler.Environment != "" || m.Wrangler.LateCalls || len(m.Wrangler.Ignore)+len(m.Wrangler.Queues) > 0, "remove it")
	refuse("container.unbuffered", m.Container.Unbuffered && isLambda, "remove it, because a Lambda event contains the whole body")
	refuse("lambda.handler", m.Lambda.Handler != "", "name the handler in container.command")
	refuse("lambda.http", m.Lambda.HTTP != "" && !isLambda, `remove it, or set container.protocol = "lambda"`)
	for _, name := range slices.Sorted(maps.Keys(m.SQL)) {
		refuse("sql."+name+".file", m.SQL[name].File != "", "a container's files are not replicated, so connect to http://"+name+".sql.internal")
	}
	for _, s := range manifest.Stores(m) {
		refuseLocalReads(s.Key()+".", s.Reads)
	}
	refuseLocalReads("", m.Reads)
	if isLambda && m.Container.Port != 0 {
		c.addProblem("container.port", `a program with protocol = "lambda" asks for its events and needs no port: remove the key`)
	}
}

// checkBackgroundWorker rejects the keys that need requests.
func (c *manifestChecker) checkBackgroundWorker(m *perigee.Manifest) {
	const cause = `a container with protocol = "none" takes no requests`
	if !m.Private {
		c.addProblem("container.protocol", "%s: add private = true at the top of the manifest", cause)
	}
	refuse := func(key string, used bool) {
		if used {
			c.addProblem(key, "%s: remove the key", cause)
		}
	}
	refuse("health", m.Health != "")
	refuse("on", len(m.On) > 0)
	refuse("allowed_callers", len(m.AllowedCallers) > 0)
	refuse("container.port", m.Container.Port != 0)
	refuse("container.idle", m.Container.Idle != 0)
}

// checkImage checks the list of layers that the build has written.
func (c *manifestChecker) checkImage(image perigee.Image) {
	if !slices.Contains(Architectures(), image.Arch) {
		c.addProblem("container.image", "no node runs on the architecture %s: use %s", quote(image.Arch), formatChoices(Architectures()))
	}
	if n := len(image.Layers); n == 0 || n > MaxLayers {
		c.addProblem("container.image", "the image has %d layers: use 1 to %d", n, MaxLayers)
		return
	}

	seen := map[perigee.Digest]bool{}
	for i, l := range image.Layers {
		hasOwnDigest := !l.Digest.IsZero() && !seen[l.Digest]
		sizesInRange := min(l.Size, l.Unpacked) > 0 && max(l.Size, l.Unpacked) <= MaxLayerBytes
		if !hasOwnDigest || !sizesInRange {
			c.addProblem("container.image", "layer %d needs a digest of its own and a size from 1 byte to %s", i+1, MaxLayerBytes)
		}
		if l.Size > l.Unpacked+l.Unpacked/8+perigee.MiB { // max_image must also bound the compressed bytes
			c.addProblem("container.image", "layer %d is much larger than its content: build the image again", i+1)
		}
		seen[l.Digest] = true
	}
}
