package dns

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// Checksums validates records for Config.Records, and returns a checksum of each zone's records. Nodes compare the
// checksums to detect name servers that would give different answers.
func Checksums(records, zones []string) (map[string]uint32, error) {
	byName, err := parseRecords(records, zones)
	if err != nil {
		return nil, err
	}
	sums := map[string]uint32{}
	for _, zone := range zones {
		var lines []string
		for name, list := range byName {
			for _, rr := range list {
				if ingress.InZone(name, zone) {
					lines = append(lines, rr.String())
				}
			}
		}
		slices.Sort(lines)
		sums[zone] = crc32.ChecksumIEEE([]byte(strings.Join(lines, "\n")))
	}
	return sums, nil
}

// parseRecords returns the records by name. Their parent names get an entry too, because NXDOMAIN for a parent would
// deny everything below it (RFC 8020).
func parseRecords(lines, zones []string) (map[string][]dns.RR, error) {
	byName := map[string][]dns.RR{}
	for _, line := range lines {
		rr, err := parseRecord(line)
		if err != nil {
			return nil, fmt.Errorf(`invalid DNS record %.80q: %w; write NAME TXT "TEXT" or NAME CAA 0 issue "CA"`, line, err)
		}
		name := strings.TrimSuffix(rr.Header().Name, ".")
		if !slices.ContainsFunc(zones, func(zone string) bool { return ingress.InZone(name, zone) }) {
			return nil, fmt.Errorf("invalid DNS record %.80q: use a full name within %s", line, strings.Join(zones, " or "))
		}
		if !slices.ContainsFunc(byName[name], func(other dns.RR) bool { return dns.IsDuplicate(rr, other) }) {
			byName[name] = append(byName[name], rr)
		}
		for _, parent, ok := strings.Cut(name, "."); ok; _, parent, ok = strings.Cut(parent, ".") {
			if _, known := byName[parent]; !known {
				byName[parent] = nil
			}
		}
	}
	return byName, nil
}

func parseRecord(line string) (dns.RR, error) {
	line = strings.TrimSpace(line)
	if strings.HasPrefix(line, "$") || strings.ContainsAny(line, "\r\n") {
		return nil, errors.New("expected one record on one line")
	}
	parser := dns.NewZoneParser(strings.NewReader(line+"\n"), ".", "")
	parser.SetDefaultTTL(uint32(recordTTL / time.Second))
	rr, ok := parser.Next()
	if !ok {
		return nil, cmp.Or(parser.Err(), errors.New("it is empty"))
	}
	h := rr.Header()
	h.Name = strings.ToLower(h.Name)
	switch {
	case h.Class != dns.ClassINET || (h.Rrtype != dns.TypeTXT && h.Rrtype != dns.TypeCAA):
		return nil, errors.New("only TXT and CAA records are supported")
	case strings.ContainsAny(h.Name, `*\`):
		return nil, errors.New("wildcards and escapes are not supported in names")
	case !strings.HasSuffix(line, `"`) || parser.Comment() != "": // spaces would split the text, and a semicolon would end it
		return nil, errors.New("the value must be in double quotes")
	}
	_, err := (&dns.Msg{Answer: []dns.RR{rr}}).Pack()
	return rr, err
}

// configuredAndChallengeRecords returns the configured records and pending challenges of a name, which must not be
// changed. exists is also true for a name that only has records below it.
func (s *Server) configuredAndChallengeRecords(v *perigee.View, name string) (records []dns.RR, exists bool) {
	records, exists = s.records[name]
	for _, value := range challengesAt(v, name) {
		head := dns.RR_Header{Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: uint32(challengeTTL / time.Second)}
		records = append(slices.Clip(records), &dns.TXT{Hdr: head, Txt: []string{value}})
	}
	return records, exists || len(records) > 0
}
