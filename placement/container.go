package placement

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// containerRule names the hard rule that a container runs only on nodes that support its image.
const containerRule = "[container]"

// v8Rule names the hard rule that a function on V8 runs only on nodes that have workerd.
const v8Rule = `runtime = "v8"`

// levelRule names the hard rule that a function runs only on releases that can read its manifest.
const levelRule = "feature_level"

const releaseTooOld = "the node's release is too old"

// CanRun reports whether a node is able to run the code of a manifest, whatever its placement rules are. WebAssembly
// needs only a release that is new enough. If an image has not been built yet, its size and architecture are assumed to fit.
func CanRun(m *perigee.Manifest, p *perigee.Peer) (why string, ok bool) {
	if feature.IsBelow(p, m.FeatureLevel) {
		return releaseTooOld, false
	}
	if m.RunsOnV8() {
		return canRunV8(m, p)
	}

	c := m.Container
	if c == nil {
		return "", true
	}
	if p == nil || p.Containers.Arch == "" {
		return "the node does not run containers", false
	}
	node := p.Containers
	switch image := c.ImageFor(node.Arch); {
	case image == nil && len(c.Images) > 0:
		var list []string
		for _, other := range c.Images {
			list = append(list, other.Arch)
		}
		return fmt.Sprintf("the image is for %s, and the node is %s", strings.Join(list, " and "), node.Arch), false
	case image != nil && node.MaxImage > 0 && image.Unpacked() > node.MaxImage:
		size := (image.Unpacked() + perigee.MiB - 1) / perigee.MiB * perigee.MiB
		return fmt.Sprintf("the unpacked image has %s, and the node's containers.max_image is %s", size, node.MaxImage), false
	case node.Memory > 0 && m.Limits.Memory > node.Memory:
		return fmt.Sprintf("limits.memory is %s, and the node's containers.memory is %s", m.Limits.Memory, node.Memory), false
	}
	return "", true
}

func canRunV8(m *perigee.Manifest, p *perigee.Peer) (why string, ok bool) {
	switch {
	case p == nil || p.Containers.Arch+p.Containers.Workerd == "":
		return "the node has no sandbox service", false
	case p.Containers.Workerd == "":
		return "the node has no workerd", false
	case p.Containers.Memory > 0 && m.ProcessMemory() > p.Containers.Memory:
		return fmt.Sprintf("its V8 process may use %s, and the node's containers.memory is %s", m.ProcessMemory(), p.Containers.Memory), false
	}
	return "", true
}

// CopySize returns the bytes that a new replica of a revision downloads: the bundle, and the layers of a container.
func CopySize(rev *perigee.Revision) perigee.Bytes {
	size := rev.Size
	for _, l := range rev.Manifest.Layers() {
		size += l.Size
	}
	return size
}

// usualContainerSupport returns the most common setting among the nodes that run containers.
func usualContainerSupport(v *perigee.View) (usual perigee.ContainerSupport) {
	counts := map[perigee.ContainerSupport]int{}
	for _, p := range v.Observed.ByID() {
		if p.Containers.Arch != "" {
			counts[p.Containers]++
		}
		if counts[p.Containers] > counts[usual] {
			usual = p.Containers
		}
	}
	return usual
}

// isContainer reports whether the live revision of fn, which may be nil, is a container or runs on V8.
func isContainer(fn *perigee.Function) bool {
	return fn != nil && fn.Live != nil && fn.Live.Manifest.NeedsSandbox()
}

// runtimeRule returns the setting that excludedAsUnable stands for.
func runtimeRule(fn *perigee.Function) string {
	if !isContainer(fn) {
		return levelRule
	}
	if fn.Live.Manifest.RunsOnV8() {
		return v8Rule
	}
	return containerRule
}

// cannotRun reports whether a node is unable to run the live revision of fn. A stopped node whose status is unknown
// counts as able, so that it is reported as down.
func cannotRun(fn *perigee.Function, p *perigee.Peer) bool {
	if feature.IsBelow(p, feature.NeededBy(fn)) {
		return true
	}
	if !isContainer(fn) || (p.Version == "" && !p.Routable()) {
		return false
	}
	_, ok := CanRun(&fn.Live.Manifest, p)
	return !ok
}

// excludingRuleFor is excludingRule for a node that is to run fn's code.
func (r *hardRules) excludingRuleFor(fn *perigee.Function, p *perigee.Peer) exclusion {
	ex := r.excludingRule(p.NodeClaims)
	if ex == notExcluded && cannotRun(fn, p) {
		return excludedAsUnable
	}
	return ex
}

// formatRuleFor formats the result of excludingRuleFor, with the reason why the node cannot run the code.
func (r *hardRules) formatRuleFor(fn *perigee.Function, p *perigee.Peer) string {
	ex := r.excludingRuleFor(fn, p)
	if ex != excludedAsUnable {
		return r.formatRule(ex)
	}
	why, _ := whyCannotRun(fn, p)
	return runtimeRule(fn) + ": " + why
}

// whyCannotRun explains a true result of cannotRun.
func whyCannotRun(fn *perigee.Function, p *perigee.Peer) (why, remedy string) {
	if feature.IsBelow(p, feature.NeededBy(fn)) {
		return releaseTooOld, fmt.Sprintf("upgrade %s", p.ID)
	}
	why, _ = CanRun(&fn.Live.Manifest, p)
	return why, containerRemedy(&fn.Live.Manifest, p)
}

// containerRemedy says how a node that cannot run a container could be made to.
func containerRemedy(m *perigee.Manifest, p *perigee.Peer) string {
	c := m.Container
	switch arch := p.Containers.Arch; {
	case m.RunsOnV8() && p.Containers.Workerd != "":
		return fmt.Sprintf("raise that limit on %s, or lower limits.memory", p.ID)
	case m.RunsOnV8() && arch == "":
		return fmt.Sprintf("on %s, start `perigee sandbox`, set containers.socket in node.toml, run `perigee workerd install` as root, and restart the node", p.ID)
	case m.RunsOnV8():
		return fmt.Sprintf("on %s, run `perigee workerd install` as root, and then `perigee node upgrade`", p.ID)
	case arch == "":
		return fmt.Sprintf("start `perigee sandbox` on %s and set containers.socket in its node.toml", p.ID)
	case c.ImageFor(arch) == nil && len(c.Images) > 0:
		return "build the image with --platform linux/" + arch
	}
	return fmt.Sprintf("raise that limit on %s, or make the container smaller", p.ID)
}
