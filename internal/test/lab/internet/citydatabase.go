//go:build linux

package internet

import (
	"encoding/binary"
	"math"

	"github.com/perigee-edge/perigee"
)

// Tags and sizes of the MaxMind DB format.
const (
	tagString, tagDouble, tagUint16, tagUint32, tagMap = 0x40, 0x68, 0xa2, 0xc4, 0xe0

	separatorSize = 16 // zeros between the search tree and the data
	networkBits   = 24
)

// cityDatabase returns a MaxMind database that locates the /24 network of each visitor.
func cityDatabase(visitors []*Visitor) []byte {
	// A link that equals the number of nodes means "not found", and a greater one points into the data. Reserving a
	// path for each visitor fixes that number in advance.
	nodes := uint32(networkBits * len(visitors))
	tree := make([][2]uint32, nodes)
	for i := range tree {
		tree[i] = [2]uint32{nodes, nodes}
	}

	var data string
	var used uint32
	for _, v := range visitors {
		addr := binary.BigEndian.Uint32(v.Addr().AsSlice())
		link := &tree[0][addr>>31]
		for bit := 1; bit < networkBits; bit++ {
			if *link == nodes {
				used++
				*link = used
			}
			link = &tree[*link][addr<<bit>>31]
		}
		*link = nodes + separatorSize + uint32(len(data))
		data += encodeCity(v.Region)
	}

	file, _ := binary.Append(nil, binary.BigEndian, tree) // it accepts this type
	file = append(file, make([]byte, separatorSize)...)
	return append(file, data+"\xab\xcd\xefMaxMind.com"+encodeMap(map[string]string{
		"binary_format_major_version": encodeUint16(2),
		"database_type":               encodeString("GeoLite2-City"),
		"ip_version":                  encodeUint16(4),
		"node_count":                  string(binary.BigEndian.AppendUint32([]byte{tagUint32}, nodes)),
		"record_size":                 encodeUint16(32),
	})...)
}

func encodeCity(region perigee.Region) string {
	info, _ := perigee.BuiltinRegions().Lookup(region)
	return encodeMap(map[string]string{
		"country":  encodeMap(map[string]string{"iso_code": encodeString(info.Country)}),
		"location": encodeMap(map[string]string{"latitude": encodeDouble(info.Point.Lat), "longitude": encodeDouble(info.Point.Lon)}),
	})
}

func encodeMap(fields map[string]string) string {
	encoded := string([]byte{tagMap | byte(len(fields))})
	for key, value := range fields {
		encoded += encodeString(key) + value
	}
	return encoded
}

// encodeString accepts up to 28 bytes.
func encodeString(s string) string { return string([]byte{tagString | byte(len(s))}) + s }

func encodeUint16(n uint16) string {
	return string(binary.BigEndian.AppendUint16([]byte{tagUint16}, n))
}

func encodeDouble(f float64) string {
	return string(binary.BigEndian.AppendUint64([]byte{tagDouble}, math.Float64bits(f)))
}
