// Package wasip1 implements all 46 host functions of WASI preview 1: arguments, environment, standard streams, files,
// clocks and randomness. Guests can write only to the standard streams, sockets and an in-memory /tmp that lasts for
// one request. Sockets are opened through an extension; see TCP.
//
// Each request has its own System, which host functions get from the context (see System.Context) at a cost of 15 ns
// per call. All guests thus share one host module, and instances hold no request state. wazero's WASI implementation
// would prevent instance reuse: it fixes arguments, streams and files at instantiation, and its proc_exit closes the
// module.
//
// Guests are untrusted. Pointers and lengths are bounds-checked, work and open files are limited, and no path can
// escape "/" through "..", an absolute path or a symbolic link.
//
// Behavior follows https://github.com/WebAssembly/WASI/blob/snapshot-01/phases/snapshot/docs.md, and POSIX where that
// leaves it unspecified. Integers in memory are little-endian. The package starts no goroutines.
package wasip1

import (
	"context"
	"encoding/binary"
	"errors"
	"reflect"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// Module is the import module of WASI preview 1.
const Module = "wasi_snapshot_preview1"

var littleEndian = binary.LittleEndian

// hostFunction is a function that the guest can import. It receives its arguments on the stack and overwrites the first
// with its errno.
type hostFunction struct {
	name, sig string // signature: "iiI:i" is (i32, i32, i64) -> i32
	run       func(s *System, m api.Memory, p []uint64) errno
}

// Import implements abi.HostFunction.
func (f hostFunction) Import() (name, signature string, call api.GoModuleFunc) {
	return f.name, f.sig, func(ctx context.Context, mod api.Module, stack []uint64) {
		s := ctx.Value(systemContextKey{}).(*System)
		s.abortIfCanceled()
		m := mod.Memory()
		if reflect.ValueOf(m).IsNil() { // the guest has no memory, so every pointer is invalid
			m = noMemory{}
		}
		stack[0] = uint64(f.run(s, m, stack))
	}
}

var hostFunctions = []hostFunction{
	{"args_get", "ii:i", argsGet},
	{"args_sizes_get", "ii:i", argsSizesGet},
	{"clock_res_get", "ii:i", clockResGet},
	{"clock_time_get", "iIi:i", clockTimeGet},
	{"environ_get", "ii:i", environGet},
	{"environ_sizes_get", "ii:i", environSizesGet},
	{"fd_advise", "iIIi:i", fdAdvise},
	{"fd_allocate", "iII:i", fdAllocate},
	{"fd_close", "i:i", fdClose},
	{"fd_datasync", "i:i", fdDatasync},
	{"fd_fdstat_get", "ii:i", fdFdstatGet},
	{"fd_fdstat_set_flags", "ii:i", fdFdstatSetFlags},
	{"fd_fdstat_set_rights", "iII:i", fdFdstatSetRights},
	{"fd_filestat_get", "ii:i", fdFilestatGet},
	{"fd_filestat_set_size", "iI:i", fdFilestatSetSize},
	{"fd_filestat_set_times", "iIIi:i", fdFilestatSetTimes},
	{"fd_pread", "iiiIi:i", fdPread},
	{"fd_prestat_dir_name", "iii:i", fdPrestatDirName},
	{"fd_prestat_get", "ii:i", fdPrestatGet},
	{"fd_pwrite", "iiiIi:i", fdPwrite},
	{"fd_read", "iiii:i", fdRead},
	{"fd_readdir", "iiiIi:i", fdReaddir},
	{"fd_renumber", "ii:i", fdRenumber},
	{"fd_seek", "iIii:i", fdSeek},
	{"fd_sync", "i:i", fdSync},
	{"fd_tell", "ii:i", fdTell},
	{"fd_write", "iiii:i", fdWrite},
	{"path_create_directory", "iii:i", pathCreateDirectory},
	{"path_filestat_get", "iiiii:i", pathFilestatGet},
	{"path_filestat_set_times", "iiiiIIi:i", pathFilestatSetTimes},
	{"path_link", "iiiiiii:i", pathLink},
	{"path_open", "iiiiiIIii:i", pathOpen},
	{"path_readlink", "iiiiii:i", pathReadlink},
	{"path_remove_directory", "iii:i", pathRemoveDirectory},
	{"path_rename", "iiiiii:i", pathRename},
	{"path_symlink", "iiiii:i", pathSymlink},
	{"path_unlink_file", "iii:i", pathUnlinkFile},
	{"poll_oneoff", "iiii:i", pollOneoff},
	{"proc_exit", "i:", procExit},
	{"proc_raise", "i:i", procRaise},
	{"random_get", "ii:i", randomGet},
	{"sched_yield", ":i", schedYield},
	{"sock_accept", "iii:i", sockAccept},
	{"sock_recv", "iiiiii:i", sockRecv},
	{"sock_send", "iiiii:i", sockSend},
	{"sock_shutdown", "ii:i", sockShutdown},
}

// Signatures returns the functions that a guest may import from Module, each with its signature
// written as "iiI:i" for (i32, i32, i64) -> i32.
func Signatures() map[string]string { return abi.Signatures(hostFunctions) }

// TCPSignatures is Signatures for the import module TCP.
func TCPSignatures() map[string]string { return abi.Signatures(tcpFunctions) }

// Instantiate registers the host modules, which all guests in r share.
func Instantiate(ctx context.Context, r wazero.Runtime) error {
	return errors.Join(abi.InstantiateHostModule(ctx, r, Module, hostFunctions), abi.InstantiateHostModule(ctx, r, TCP, tcpFunctions))
}

// noMemory stands in when a guest has no memory. It implements only the methods that this package calls.
type noMemory struct{ api.Memory }

func (noMemory) Read(uint32, uint32) ([]byte, bool) { return nil, false }
func (noMemory) WriteUint32Le(uint32, uint32) bool  { return false }
func (noMemory) WriteUint64Le(uint32, uint64) bool  { return false }
