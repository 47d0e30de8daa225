package tariff

import (
	"cmp"
	"maps"
	"math/big"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// Bill lists the costs of one month.
type Bill struct {
	From     time.Time `json:"from"`
	To       time.Time `json:"to"` // end of the billing period, exclusive
	Name     string    `json:"name"`
	Currency string    `json:"currency"`
	Lines    []Line    `json:"lines"`
	Total    Decimal   `json:"total"`
	Unpriced []string  `json:"unpriced"` // usage that has no price, like "fuel in fra"
}

// Line is one function's usage of one unit, in one region and price tier.
type Line struct {
	Account  string         `json:"account"` // empty if the manifest names no account
	Function string         `json:"function"`
	Region   perigee.Region `json:"region"`
	Of       string         `json:"of"`
	Tier     string         `json:"tier"` // "free", "above …", or "" for the first price
	Quantity Decimal        `json:"quantity"`
	Price    Decimal        `json:"price"` // price of one unit
	Cost     Decimal        `json:"cost"`
}

// Make prices a month's usage. The rows can be in any order.
func Make(t *Tariff, month time.Time, rows []usage.Used) *Bill {
	from := time.Date(month.Year(), month.Month(), 1, 0, 0, 0, 0, time.UTC)
	b := &Bill{
		From:     from,
		To:       from.AddDate(0, 1, 0),
		Name:     t.Name,
		Currency: t.Currency,
		Lines:    []Line{},
		Unpriced: []string{},
	}
	unpriced := map[string]bool{}
	pools := map[sharedUsagePool]map[functionRegion]*big.Int{}
	for i := range rows {
		row := &rows[i]
		for _, u := range billingUnits {
			n := t.billableQuantity(&u, &row.Counts)
			if n.Sign() == 0 {
				continue
			}
			p := t.priceOf(u.name, row.Region)
			if p == nil {
				if slices.ContainsFunc(t.Prices, func(p Price) bool { return p.Of == u.name }) {
					unpriced[u.name+" in "+string(row.Region)] = true
				}
				continue
			}
			at := sharedUsagePool{row.Account, p}
			if pools[at] == nil {
				pools[at] = map[functionRegion]*big.Int{}
			}
			key := functionRegion{row.Function, row.Region}
			if pools[at][key] == nil {
				pools[at][key] = new(big.Int)
			}
			pools[at][key].Add(pools[at][key], n)
		}
	}
	b.Unpriced = append(b.Unpriced, slices.Sorted(maps.Keys(unpriced))...)
	for at, consumers := range pools {
		b.Lines = append(b.Lines, at.billLines(consumers)...)
	}
	slices.SortFunc(b.Lines, func(a, b Line) int {
		return cmp.Or(cmp.Compare(a.Account, b.Account), cmp.Compare(a.Function, b.Function), cmp.Compare(a.Region, b.Region),
			cmp.Compare(unitSortIndex(a.Of), unitSortIndex(b.Of)), b.Price.toRat().Cmp(a.Price.toRat()), cmp.Compare(a.Tier, b.Tier))
	})
	for i := range b.Lines {
		b.Total = Decimal{new(big.Rat).Add(b.Total.toRat(), b.Lines[i].Cost.toRat())}
	}
	return b
}

func unitSortIndex(of string) int {
	return slices.IndexFunc(billingUnits, func(u billingUnit) bool { return u.name == of })
}

// billableQuantity returns the billable amount of a unit, in raw counter units.
func (t *Tariff) billableQuantity(u *billingUnit, c *usage.Counts) *big.Int {
	n := new(big.Int).SetUint64(u.counter(c))
	if u.name != "gib_seconds" || c.Requests == 0 {
		return n
	}
	// Rows contain only totals, so the minimums apply to a row's average request.
	measured, wall := new(big.Int).SetUint64(c.Wall), new(big.Int).SetUint64(c.Requests)
	if wall.Mul(wall, big.NewInt(int64(t.Least.Time))).Cmp(measured) < 0 {
		wall = measured
	}
	if c.Wall > 0 {
		n.Mul(n, wall).Quo(n, measured)
	}
	const byteNanosPerPageMicro = (64 << 10) * 1000
	least := big.NewInt(int64(t.Least.Memory))
	least.Mul(least, wall).Quo(least, big.NewInt(byteNanosPerPageMicro))
	if n.Cmp(least) < 0 {
		return least
	}
	return n
}

// sharedUsagePool identifies the usage that shares a free amount and price tiers.
type sharedUsagePool struct {
	account string
	price   *Price
}

type functionRegion struct {
	function string
	region   perigee.Region
}

// billLines divides a pool's usage into tiers. Each consumer gets a proportional share of each tier, in whole counter
// units.
func (at sharedUsagePool) billLines(consumers map[functionRegion]*big.Int) []Line {
	sorted := slices.SortedFunc(maps.Keys(consumers), func(a, b functionRegion) int {
		return cmp.Or(cmp.Compare(a.function, b.function), cmp.Compare(a.region, b.region))
	})
	left, total := make([]*big.Int, len(sorted)), new(big.Int)
	for i, w := range sorted {
		left[i] = consumers[w]
		total.Add(total, left[i])
	}
	size := new(big.Rat).SetInt64(unitByName(at.price.Of).countsPerUnit)
	tiers := at.price.tiers()
	var out []Line
	for i, tier := range tiers {
		share := left
		if i+1 < len(tiers) && total.Cmp(tiers[i+1].threshold) > 0 {
			share, left = splitProportionally(left, new(big.Int).Sub(tiers[i+1].threshold, tier.threshold))
		} else {
			left = nil
		}
		for j, n := range share {
			if n.Sign() == 0 {
				continue
			}
			quantity := new(big.Rat).SetInt(n)
			quantity.Quo(quantity, size)
			out = append(out, Line{
				Account:  at.account,
				Function: sorted[j].function,
				Region:   sorted[j].region,
				Of:       at.price.Of,
				Tier:     tier.name,
				Quantity: Decimal{quantity},
				Price:    Decimal{tier.price},
				Cost:     Decimal{new(big.Rat).Mul(quantity, tier.price)},
			})
		}
		if left == nil {
			break
		}
	}
	return out
}

// splitProportionally takes a total of n from the given amounts, in proportion to their sizes. It returns the
// parts taken and the remainders. The sum of the amounts must exceed n.
func splitProportionally(from []*big.Int, n *big.Int) (taken, left []*big.Int) {
	sum := new(big.Int)
	for _, f := range from {
		sum.Add(sum, f)
	}
	seen, before := new(big.Int), new(big.Int)
	for _, f := range from {
		seen.Add(seen, f)
		upTo := new(big.Int).Mul(seen, n)
		upTo.Quo(upTo, sum)
		t := new(big.Int).Sub(upTo, before)
		taken, left, before = append(taken, t), append(left, new(big.Int).Sub(f, t)), upTo
	}
	return taken, left
}
