package machine

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// group is a cgroup's memory limit, and the part of it that the kernel cannot reclaim without swap, in bytes.
type group struct{ limit, used int64 }

// cgroupVersion names the files of a version of the memory controller.
type cgroupVersion struct {
	mount    string
	limit    string
	usedKeys []string // in memory.stat
}

// unlimited is below the number with which version 1 reports that there is no limit.
const unlimited = 1 << 60

// limitedGroups returns the process's cgroup and its ancestors, as far as they have a memory limit. A container may see its
// path on the host, but have its own group mounted at the top, so missing directories are skipped.
func limitedGroups(root fs.FS) (groups []group) {
	for line := range strings.Lines(readText(root, "proc/self/cgroup")) {
		var v cgroupVersion
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(fields) != 3:
			continue
		case fields[1] == "":
			v = cgroupVersion{"sys/fs/cgroup", "memory.max", []string{"anon", "shmem", "pagetables", "sock"}}
		case slices.Contains(strings.Split(fields[1], ","), "memory"):
			v = cgroupVersion{"sys/fs/cgroup/memory", "memory.limit_in_bytes", []string{"total_rss", "total_shmem"}}
		default:
			continue
		}
		for dir := path.Join("/", fields[2]); ; dir = path.Dir(dir) {
			if g, ok := v.read(root, path.Join(v.mount, dir)); ok {
				groups = append(groups, g)
			}
			if dir == "/" {
				break
			}
		}
	}
	return groups
}

func (v cgroupVersion) read(root fs.FS, dir string) (g group, limited bool) {
	limit, err := strconv.ParseInt(readText(root, path.Join(dir, v.limit)), 10, 64)
	if err != nil || limit <= 0 || limit >= unlimited {
		return g, false
	}
	g.limit = limit
	for line := range strings.Lines(readText(root, path.Join(dir, "memory.stat"))) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if n, err := strconv.ParseInt(value, 10, 64); err == nil && slices.Contains(v.usedKeys, key) {
			g.used += n
		}
	}
	return g, true
}

// readText returns "" if the file cannot be read.
func readText(root fs.FS, name string) string {
	b, _ := fs.ReadFile(root, name)
	return strings.TrimSpace(string(b))
}
