// Package tariff applies a tariff to usage records. All arithmetic is exact, and values are rounded only for
// printing. The package does no I/O except to the writers that it is given.
package tariff

import (
	"cmp"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// Tariff is a price list.
type Tariff struct {
	Name     string  `toml:"name"`     // name of the provider
	Source   string  `toml:"source"`   // origin of the prices; informational
	Currency string  `toml:"currency"` // ISO 4217 currency code, such as "EUR"
	Least    Minimum `toml:"least"`
	Prices   []Price `toml:"price"`
}

// Minimum is the minimum memory and duration billed for a request.
type Minimum struct {
	Memory perigee.Bytes    `toml:"memory"` // 0 means no minimum
	Time   perigee.Duration `toml:"time"`   // 0 means no minimum
}

// Price is the price of one unit in a set of regions.
type Price struct {
	Of      string           `toml:"of"`      // name of the unit
	Regions []perigee.Region `toml:"regions"` // empty for the unit's default price
	Price   string           `toml:"price"`
	Per     uint64           `toml:"per"`  // number of units that Price buys; 0 means 1
	Free    uint64           `toml:"free"` // free units per account and month
	Steps   []Step           `toml:"step"`
}

// Step is a volume tier. Its threshold applies per account and month, and includes free units.
type Step struct {
	Above uint64 `toml:"above"`
	Price string `toml:"price"`
}

// billingUnit is a billable resource.
type billingUnit struct {
	name          string
	countsPerUnit int64 // number of raw counter increments in one billed unit
	counter       func(*usage.Counts) uint64
}

// hoursPerMonth is the conventional length of a month in storage prices.
const hoursPerMonth = 730

var billingUnits = []billingUnit{
	{"requests", 1, func(c *usage.Counts) uint64 { return c.Requests }},
	{"fuel", 1, func(c *usage.Counts) uint64 { return c.Fuel }},
	{"gib_seconds", 1 << 30 / (64 << 10) * 1e6, func(c *usage.Counts) uint64 { return c.PageMicros }},
	{"gb_in", 1e9, func(c *usage.Counts) uint64 { return c.BytesIn }},
	{"gb_out", 1e9, func(c *usage.Counts) uint64 { return c.BytesOut }},
	{"stored_gib_months", 1 << 20 * hoursPerMonth * 3600, func(c *usage.Counts) uint64 { return c.Stored }},
}

func unitByName(name string) *billingUnit {
	i := slices.IndexFunc(billingUnits, func(u billingUnit) bool { return u.name == name })
	if i < 0 {
		return nil
	}
	return &billingUnits[i]
}

// ParseTariff is ParseTariffFor without a cluster. It resolves the built-in groups and accepts unknown region codes.
func ParseTariff(file string, b []byte) (*Tariff, error) { return ParseTariffFor(file, b, nil) }

// ParseTariffFor decodes a tariff and validates it against a cluster's regions. Errors give the file name, line and key.
func ParseTariffFor(file string, b []byte, regions *perigee.Regions) (*Tariff, error) {
	t := &Tariff{Name: "Perigee"}
	doc, err := strict.Decode(file, b, t)
	if err != nil {
		return nil, err
	}
	for _, p := range t.Prices {
		for i, r := range p.Regions {
			p.Regions[i] = perigee.Region(strings.ToLower(string(r)))
		}
	}
	if err := t.check(); err != nil {
		return nil, doc.AddPositions(err)
	}
	if err := t.resolveRegions(cmp.Or(regions, perigee.BuiltinRegions()), regions != nil); err != nil {
		return nil, doc.AddPositions(err)
	}
	return t, nil
}

// priceKey identifies a unit in a region.
type priceKey struct {
	unit   string
	region perigee.Region
}

var (
	decimalPattern  = regexp.MustCompile(`^[0-9]{1,15}(\.[0-9]{1,18})?$`)
	currencyPattern = regexp.MustCompile(`^[A-Z]{3}$`)
)

func (t *Tariff) check() error {
	var bad strict.Problems
	if !currencyPattern.MatchString(t.Currency) {
		bad.Add("currency", "%q is not a valid currency: use a three-letter ISO 4217 code, like \"EUR\"", t.Currency)
	}
	if t.Name == "" {
		bad.Add("name", "the name is empty: enter the provider's name, or omit the key")
	}
	if len(t.Prices) == 0 {
		bad.Add("price", "there is no price: add a [[price]] table with the keys \"of\" and \"price\"")
	}
	taken := map[priceKey]int{}
	for i := range t.Prices {
		p, key := &t.Prices[i], fmt.Sprintf("price[%d].", i)
		if unitByName(p.Of) == nil {
			names := make([]string, len(billingUnits))
			for i := range billingUnits {
				names[i] = billingUnits[i].name
			}
			bad.Add(key+"of", "%q is not a known unit: use one of %s", p.Of, strings.Join(names, ", "))
		}
		if !decimalPattern.MatchString(p.Price) {
			bad.Add(key+"price", "%q is not a valid price: use a decimal like \"0.20\"", p.Price)
		}
		if !isPowerOfTen(p.Per) {
			bad.Add(key+"per", "%d is not a power of ten: use 1, 1000, 1_000_000 and so on, so that prices stay exact", p.Per)
		}
		last := p.Free
		for j, s := range p.Steps {
			key := fmt.Sprintf("%sstep[%d].", key, j)
			if s.Above <= last {
				bad.Add(key+"above", "threshold %d is not above %d: thresholds must increase and exceed the free amount", s.Above, last)
			}
			last = s.Above
			if !decimalPattern.MatchString(s.Price) {
				bad.Add(key+"price", "%q is not a valid price: use a decimal like \"0.20\"", s.Price)
			}
		}
		regions := p.Regions
		if len(regions) == 0 {
			regions = []perigee.Region{""}
		}
		for _, r := range regions {
			at := priceKey{p.Of, r}
			if _, twice := taken[at]; twice {
				where := "without regions"
				if r != "" {
					where = "in " + string(r)
				}
				bad.Add(key+"of", "%s has two prices %s: leave one out, or give it other regions", p.Of, where)
			}
			taken[at] = i
		}
	}
	return bad.Err()
}

func isPowerOfTen(n uint64) bool {
	for n != 0 && n%10 == 0 {
		n /= 10
	}
	return n <= 1
}

// priceOf returns the price of a unit in a region, or nil if there is none.
func (t *Tariff) priceOf(of string, region perigee.Region) *Price {
	var fallback *Price
	for i := range t.Prices {
		switch p := &t.Prices[i]; {
		case p.Of != of:
		case slices.Contains(p.Regions, region):
			return p
		case len(p.Regions) == 0:
			fallback = p
		}
	}
	return fallback
}

// priceTier is a range of monthly usage that has one price.
type priceTier struct {
	name      string
	threshold *big.Int // usage at which the tier starts, in raw counter increments
	price     *big.Rat // price of one billed unit
}

func (p *Price) tiers() []priceTier {
	size := big.NewInt(unitByName(p.Of).countsPerUnit)
	amount := func(n uint64) *big.Int { return new(big.Int).Mul(new(big.Int).SetUint64(n), size) }
	price := func(s string) *big.Rat {
		r, _ := new(big.Rat).SetString(s) // validated by check
		return r.Quo(r, new(big.Rat).SetInt(new(big.Int).SetUint64(max(p.Per, 1))))
	}
	var out []priceTier
	if p.Free > 0 {
		out = append(out, priceTier{"free", amount(0), new(big.Rat)})
	}
	out = append(out, priceTier{"", amount(p.Free), price(p.Price)})
	for _, s := range p.Steps {
		out = append(out, priceTier{fmt.Sprintf("above %d", s.Above), amount(s.Above), price(s.Price)})
	}
	return out
}
