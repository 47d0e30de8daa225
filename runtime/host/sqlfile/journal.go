package sqlfile

// chunkSize is the unit in which journals reserve memory.
const chunkSize = 16 << 10

// journal is a rollback journal in memory.
type journal struct {
	chunks [][]byte
	size   int64
}

// journalMemory reuses the chunks of deleted journals, because a guest's reservations cannot be returned.
type journalMemory struct{ free [][]byte }

// writeAt reports false if there is not enough memory.
func (m *journalMemory) writeAt(j *journal, b []byte, at int64, reserve func(int64) bool) bool {
	end := at + int64(len(b))
	for int64(len(j.chunks))*chunkSize < end {
		if last := len(m.free) - 1; last >= 0 {
			clear(m.free[last])
			j.chunks, m.free = append(j.chunks, m.free[last]), m.free[:last]
		} else if reserve(chunkSize) {
			j.chunks = append(j.chunks, make([]byte, chunkSize))
		} else {
			return false
		}
	}
	for len(b) > 0 {
		n := copy(j.chunks[at/chunkSize][at%chunkSize:], b)
		b, at = b[n:], at+int64(n)
	}
	j.size = max(j.size, end)
	return true
}

// readAt reads from an offset that is less than the size.
func (j *journal) readAt(b []byte, at int64) (n int) {
	b = b[:min(int64(len(b)), j.size-at)]
	for n < len(b) {
		from := at + int64(n)
		n += copy(b[n:], j.chunks[from/chunkSize][from%chunkSize:])
	}
	return n
}
