package sandbox

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/profiles/seccomp"
	"github.com/moby/sys/user"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

const (
	defaultPath  = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	maxOpenFiles = 65536
	oomScore     = 1000 // a machine without memory kills containers before the node
)

// rootCapabilities let an entry script prepare files and switch users, also with `chroot --userspec`. They apply only in the
// container's user namespace, which does not own its network.
var rootCapabilities = []string{
	"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
}

// seccompProfile returns Docker's default filter, for the native architecture only.
func seccompProfile() (*specs.LinuxSeccomp, error) {
	process := &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: rootCapabilities}}
	profile, err := seccomp.GetDefaultProfile(&specs.Spec{Process: process})
	if err != nil {
		return nil, fmt.Errorf("build the seccomp filter: %w", err)
	}
	profile.Architectures = nil
	return profile, nil
}

// writeOCIConfig writes the runtime's configuration into the calling thread's bundle.
func (s *server) writeOCIConfig(hostname string, spec Spec) error {
	spec.Env = append([]string{"HOSTNAME=" + hostname}, spec.Env...)
	process, err := ociProcess(spec, s.IDs)
	if err != nil {
		return err
	}
	first, count := s.IDs.containerRange()
	ids := []specs.LinuxIDMapping{{HostID: uint32(first), Size: uint32(count)}}
	text, err := json.Marshal(specs.Spec{
		Version:  "1.0.2",
		Hostname: hostname,
		Root:     &specs.Root{Path: rootDir},
		Process:  process,
		Mounts:   s.ociMounts(spec),
		Linux: &specs.Linux{
			UIDMappings:   ids,
			GIDMappings:   ids,
			Namespaces:    []specs.LinuxNamespace{{Type: "user"}, {Type: "pid"}, {Type: "mount"}, {Type: "ipc"}, {Type: "uts"}, {Type: "cgroup"}},
			Seccomp:       s.seccomp,
			MaskedPaths:   []string{"/proc/acpi", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/scsi", "/proc/timer_list"},
			ReadonlyPaths: []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"},
		},
	})
	if err != nil {
		return err
	}
	return os.WriteFile(bundleDir+"/config.json", text, 0o600)
}

func ociProcess(spec Spec, ids idMapping) (*specs.Process, error) {
	account, err := lookUpUser(spec.User)
	if err != nil {
		return nil, err
	}
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return nil, err
	}
	files.Max = min(files.Max, maxOpenFiles)
	p := &specs.Process{
		Args:            spec.Args,
		Env:             lastValues(append([]string{"PATH=" + defaultPath, "HOME=" + account.Home}, spec.Env...)),
		Cwd:             path.Join("/", spec.Dir),
		NoNewPrivileges: true,
		OOMScoreAdj:     new(oomScore),
		Capabilities:    &specs.LinuxCapabilities{Bounding: rootCapabilities},
		Rlimits:         []specs.POSIXRlimit{{Type: "RLIMIT_NOFILE", Soft: files.Max, Hard: files.Max}, {Type: "RLIMIT_CORE"}},
	}
	if ids.hasUsers() {
		p.User = specs.User{UID: uint32(account.Uid), GID: uint32(account.Gid)}
		for _, gid := range account.Sgids {
			p.User.AdditionalGids = append(p.User.AdditionalGids, uint32(gid))
		}
	}
	if p.User.UID == 0 {
		p.Capabilities.Effective, p.Capabilities.Permitted = rootCapabilities, rootCapabilities
	}
	return p, nil
}

func lookUpUser(name string) (*user.ExecUser, error) {
	passwd, passwdErr := readImageFile("/etc/passwd")
	group, groupErr := readImageFile("/etc/group")
	if err := cmp.Or(passwdErr, groupErr); err != nil {
		return nil, err
	}
	account, err := user.GetExecUser(name, &user.ExecUser{Home: "/"}, bytes.NewReader(passwd), bytes.NewReader(group))
	if err != nil {
		return nil, fmt.Errorf("the image's USER %.80q is invalid: %w", name, err)
	}
	if id := slices.Max(append([]int{account.Uid, account.Gid}, account.Sgids...)); id >= containerIDs {
		return nil, fmt.Errorf("the image's USER %.80q has the user or group ID %d: use IDs below %d", name, id, containerIDs)
	}
	return account, nil
}

// lastValues keeps the last entry for each variable. Runtimes and C libraries disagree about duplicates.
func lastValues(env []string) (unique []string) {
	seen := map[string]bool{}
	for _, entry := range slices.Backward(env) {
		if name, _, _ := strings.Cut(entry, "="); !seen[name] {
			seen[name] = true
			unique = append(unique, entry)
		}
	}
	slices.Reverse(unique)
	return unique
}

func (s *server) ociMounts(spec Spec) []specs.Mount {
	mount := func(kind, source, destination, options string) specs.Mount {
		return specs.Mount{Type: kind, Source: source, Destination: destination, Options: strings.Split(options, ",")}
	}
	mounts := []specs.Mount{
		mount("proc", "proc", "/proc", "nosuid,nodev,noexec"),
		mount("tmpfs", "tmpfs", "/dev", "nosuid,mode=755,size=1m"),
		mount("devpts", "devpts", "/dev/pts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,max=64"),
		mount("tmpfs", "tmpfs", "/dev/shm", fmt.Sprint("nosuid,nodev,mode=1777,size=", spec.Memory)),
		mount("bind", s.Init, initPath, "bind,ro,nosuid,nodev"),
	}
	for name := range etcFiles("") {
		mounts = append(mounts, mount("bind", bundleDir+"/"+name, "/etc/"+name, "bind,nosuid,nodev"))
	}
	if s.Runtime.hasOwnKernel() {
		return mounts
	}
	// Java, .NET, Go and numerical libraries size their heaps and thread pools from these files.
	mounts = append(mounts, mount("bind", "/sys/devices/system/cpu", "/sys/devices/system/cpu", "rbind,ro,nosuid,nodev,noexec"))
	if s.cgroups != nil {
		mounts = append(mounts, mount("cgroup2", "cgroup2", cgroupMount, "ro,nosuid,nodev,noexec"))
	}
	return mounts
}
