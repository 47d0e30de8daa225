package wasihttp

import (
	"io/fs"
	"slices"
)

const descriptorMethod = "[method]descriptor."

// wasi3FileFunctions implements wasi:filesystem/types 0.3. Files are local, so no call needs a subtask.
func wasi3FileFunctions() []hostFunction {
	functions := slices.Concat(
		asyncFunctions(inherit(fileFunctions, descriptorMethod,
			"advise", "sync", "sync-data", "get-flags", "get-type", "set-size", "stat", "stat-at", "create-directory-at",
			"remove-directory-at", "unlink-file-at", "rename-at", "link-at", "symlink-at", "readlink-at", "is-same-object",
			"metadata-hash", "metadata-hash-at")...),
		[]hostFunction{
			{descriptorMethod + "read-via-stream", "iIi:", streamFromFile},
			{descriptorMethod + "write-via-stream", "iiI:i", func(c *Call, p []uint64) { streamToFile(c, p, int64(min(p[2], maxFileOffset))) }},
			{descriptorMethod + "append-via-stream", "ii:i", func(c *Call, p []uint64) { streamToFile(c, p, appendOffsetSentinel) }},
			{descriptorMethod + "read-directory", "ii:", streamDirectory},
			{"[resource-drop]descriptor", "i:", dropResource},
		},
	)

	// In memory, flags take one byte, and the case of a timestamp is padded to eight.
	const timestamp = "IIi"
	for name, layout := range map[string]string{
		"open-at":      "ibiibb",
		"set-times":    "i" + timestamp + timestamp,
		"set-times-at": "ibii" + timestamp + timestamp,
	} {
		f := inherit(fileFunctions, descriptorMethod, name)[0]
		functions = append(functions, f, asyncForm(f, layout))
	}
	return functions
}

// streamFromFile implements descriptor.read-via-stream(file, offset).
func streamFromFile(c *Call, p []uint64) {
	result := &outcome{put: c.putWASI3FileResult}
	f, err := c.openAtOffset(getResource[*descriptor](c, p[0]), p[1])
	if err != nil {
		result.settle(err)
		c.putStreamAndFuture(p[2], &hostStream{}, result)
		return
	}

	if c.task.openFiles == nil {
		c.task.openFiles = map[*fileInputStream]bool{}
	}
	c.task.openFiles[f] = true
	if len(c.task.openFiles) > maxHandles {
		c.Trap("exceeded the limit of %d open files", maxHandles)
	}

	onEnd := func(err error) {
		delete(c.task.openFiles, f)
		f.drop(c)
		result.settle(err)
	}
	c.putStreamAndFuture(p[2], &hostStream{in: f, onEnd: onEnd}, result)
}

// streamToFile implements descriptor.write-via-stream and append-via-stream (file, stream).
func streamToFile(c *Call, p []uint64, offset int64) {
	d, in := getResource[*descriptor](c, p[0]), c.takeByteSource(p[1])
	result := &outcome{put: c.putWASI3FileResult}
	p[0] = c.addReader(futureReader, result)

	out, err := c.fileWriter(d, offset)
	if err != nil {
		in.close(c)
		result.settle(err)
		return
	}
	c.startCopy(out, in, result.settle)
}

// streamDirectory implements descriptor.read-directory.
func streamDirectory(c *Call, p []uint64) {
	const entrySize, nameOffset = 24, 16
	list, err := c.listDirectory(getResource[*descriptor](c, p[0]))

	putEntry := func(at uint64, i int) {
		c.putWASI3FileType(at, list[i].Type())
		putList(c, at+nameOffset, list[i].Name())
	}
	c.putUint32(p[1], c.addListStream(len(list), entrySize, putEntry, func() {}))
	c.putUint32(p[1]+4, c.addReadyFuture(func(at uint64) { c.putWASI3FileResult(at, err) }))
}

func (c *Call) putWASI3FileResult(at uint64, err error) {
	c.putUint8(at, 0)
	if err != nil {
		c.putResourceError(at, wasi3FileError(err))
	}
}

// wasi3FileError returns the code for err in WASI 0.3, which lacks the second code of 0.2, would-block.
func wasi3FileError(err error) byte {
	code, _ := fileErrorOf(err)
	return code - 1
}

// putWASI3FileType writes a descriptor-type, a variant of 16 bytes.
func (c *Call) putWASI3FileType(at uint64, mode fs.FileMode) {
	const directory, regular, other = 2, 5, 7
	switch {
	case mode.IsDir():
		c.putUint8(at, directory)
	case mode.IsRegular():
		c.putUint8(at, regular)
	default:
		c.putUint8(at, other)
		c.putUint8(at+4, 0) // it has no description
	}
}
