package hostcall

import (
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
)

// objectIDFuelPerByte is the cost of hashing a name.
const objectIDFuelPerByte = 3

// objectIDFromName("NAMESPACE JURISDICTION NAME") returns the ID of a Durable Object. It precedes most calls to objects,
// and one argument is the cheapest to pass.
func objectIDFromName(c *Call) (any, error) {
	namespace, rest, _ := strings.Cut(c.String(0), " ")
	jurisdiction, name, _ := strings.Cut(rest, " ")
	j, err := objectid.ParseJurisdiction(jurisdiction)
	if err != nil {
		return nil, err
	}
	c.Charge(objectIDFuelPerByte * (len(namespace) + len(name)))
	return objectid.FromName(namespace, name, j).String(), nil
}

// objectIDNew(namespace, jurisdiction) returns a unique ID.
func objectIDNew(c *Call) (any, error) {
	j, err := objectid.ParseJurisdiction(c.String(1))
	if err != nil {
		return nil, err
	}
	c.Charge(objectIDFuelPerByte * len(c.Bytes(0)))
	c.session.host.Random()
	return objectid.New(c.String(0), j).String(), nil
}

// objectIDValid(namespace, id) reports whether an ID belongs to a namespace.
func objectIDValid(c *Call) (any, error) {
	c.Charge(objectIDFuelPerByte * len(c.Bytes(0)))
	_, err := objectid.Parse(c.String(0), c.String(1))
	return err == nil, nil
}
