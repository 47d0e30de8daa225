// Package bundle handles a function's deployment artifacts: the manifest (perigee.toml), the archive of its code and
// static files, and the store that keeps archives on a node.
//
// It does not inspect Wasm modules, decide placement or use the network. It starts no goroutines, and all functions are
// safe for concurrent use.
//
// # The archive
//
// An archive is a POSIX ustar file, readable with `tar tf`. Its encoding is canonical, so the same input has the same
// digest on every machine:
//
//	perigee/handler.wasm          the module, first
//	app/<path>                    the source program, instead of a module, sorted by path
//	perigee/container.json        the processes of a container, instead of a module
//	files/<path>                  the static files, sorted by the bytes of their path
//	migrations/<database>/<file>  the SQL migrations, sorted likewise; only with [sql]
//	two blocks of 512 zero bytes
//
// Headers have mode 0644, owner and group 0 without names, and time 0. There are no link or directory entries. A name
// longer than 100 bytes is split at the last '/' that leaves a prefix of at most 155 bytes. A name that cannot be split
// is stored in a pax path record. That is the only extension. Contents are
// zero-padded to a multiple of 512 bytes.
//
// Names are printable UTF-8 of at most 1024 bytes, which Pack normalizes to NFC. They contain no '.', '..', empty
// segments or backslashes. Two names may not differ only in case, and no name may be both a file and a directory. Read
// accepts only this form, so an archive's digest identifies its contents.
//
// # The store
//
//	<dir>/<64 hex digits>          a complete, synced blob, named by its BLAKE3 digest
//	<dir>/tmp/<64 hex digits>-*    a blob being written; removed when the store is opened
//	<dir>/tmp/upload.*             the unverified bytes of an Upload; never synced
//	<dir>/partial/<64 hex digits>  the slices of an unfinished download, in arrival order
//	<dir>/corrupt/<64 hex digits>  a blob that failed verification, kept for inspection
//	<dir>/layers/                  the same structure for the layers of container images
//
// Put writes a blob to tmp, syncs it, renames it and syncs the directory. After a power failure a blob is therefore
// either complete or absent, and it is present if Put returned. Blobs are verified on every read. Only one process may
// use a store at a time.
//
// A file in partial is a sequence of entries. Each has a 4-byte index and a 4-byte length, both little-endian, followed
// by a slice and its Merkle proof (see package digest). The file is never synced. After a crash, all entries before the
// first invalid one are reused.
package bundle
