package gossip

import "encoding/binary"

// deltaEncoder delta-compresses similar records against an earlier record of the same length. Each record starts with a
// varint. Zero is followed by the length and the full record. Any other value is the base record's offset plus one, and
// is followed by runs: the number of equal bytes, the number of differing bytes, and the differing bytes.
type deltaEncoder struct {
	out                []byte
	baseOffsetByLength map[int]int // offset of the latest full record of each length
}

// minMatchLength is the number of equal bytes that ends a run of differing bytes. Shorter gaps are cheaper to include
// in the run.
const minMatchLength = 3

// add stores a record and returns its offset.
func (p *deltaEncoder) add(raw []byte) (at uint32) {
	at = uint32(len(p.out))
	if whole, ok := p.baseOffsetByLength[len(raw)]; ok {
		b := binary.AppendUvarint(p.out, uint64(whole)+1)
		b = appendDiff(b, decodeDelta(p.out, whole), raw)
		if len(b)-len(p.out) < len(raw)*3/4 {
			p.out = b
			return at
		}
	}
	if p.baseOffsetByLength == nil {
		p.baseOffsetByLength = map[int]int{}
	}
	p.baseOffsetByLength[len(raw)] = len(p.out)
	p.out = binary.AppendUvarint(append(p.out, 0), uint64(len(raw)))
	p.out = append(p.out, raw...)
	return at
}

func appendDiff(b, old, raw []byte) []byte {
	for at := 0; at < len(raw); {
		from := at
		for from < len(raw) && raw[from] == old[from] {
			from++
		}
		to, equal := from, 0
		for i := from; i < len(raw) && equal < minMatchLength; i++ {
			equal++
			if raw[i] != old[i] {
				to, equal = i+1, 0
			}
		}
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(from-at)), uint64(to-from))
		b = append(b, raw[from:to]...)
		at = to
	}
	return b
}

// decodeDelta returns the record at the given offset. The caller must not modify it.
func decodeDelta(b []byte, at int) []byte {
	number := func() int {
		n, size := binary.Uvarint(b[at:])
		at += size
		return int(n)
	}
	whole := number()
	if whole == 0 {
		n := number()
		return b[at : at+n : at+n]
	}
	raw := append([]byte(nil), decodeDelta(b, whole-1)...)
	for done := 0; done < len(raw); {
		done += number()
		n := number()
		done += copy(raw[done:done+n], b[at:])
		at += n
	}
	return raw
}
