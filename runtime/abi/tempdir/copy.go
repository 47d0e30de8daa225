package tempdir

import "maps"

// Copies maps nodes to their copies. A copy shares each chunk with its original until it writes to the chunk, so the
// originals must not change any more.
type Copies map[*Node]*Node

// Dir returns a copy of a directory tree. The copy calls take to reserve memory.
func (c Copies) Dir(t *Dir, take func(bytes int64) bool) *Dir {
	if t == nil {
		return nil
	}
	return &Dir{root: c.Node(t.root), nodeCount: t.nodeCount, reservedNodes: t.nodeCount, reserveMemory: take}
}

// Node returns the copy of a file, or of a directory with its contents.
func (c Copies) Node(n *Node) *Node {
	if n == nil || c[n] != nil {
		return c[n]
	}
	copied := *n
	copied.entries, copied.chunks, copied.copiedFrom = maps.Clone(n.entries), maps.Clone(n.chunks), n
	for name, child := range n.entries {
		copied.entries[name] = c.Node(child)
	}
	c[n] = &copied
	return &copied
}

// ownsChunk reports whether a chunk exists and is not shared with the original.
func (n *Node) ownsChunk(i int64) bool {
	chunk := n.chunks[i]
	if chunk == nil {
		return false
	}

	shared := n.copiedFrom != nil && n.copiedFrom.chunks[i] != nil && &chunk[0] == &n.copiedFrom.chunks[i][0]
	return !shared
}

// makeWritable allocates or copies a chunk if necessary. It returns false if there is no memory.
func (t *Dir) makeWritable(n *Node, i int64) bool {
	if n.ownsChunk(i) {
		return true
	}
	if t.freeReservedChunks > 0 {
		t.freeReservedChunks--
	} else if !t.reserveMemory(chunkSize) {
		return false
	}
	if n.chunks == nil {
		n.chunks = map[int64][]byte{}
	}
	chunk := make([]byte, chunkSize)
	copy(chunk, n.chunks[i])
	n.chunks[i] = chunk
	return true
}
