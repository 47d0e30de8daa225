package tariff

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"io"
	"math/big"
	"os"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

// FuzzTariff checks that every accepted tariff yields a consistent bill, which can be written in every format.
func FuzzTariff(f *testing.F) {
	lambda, err := os.ReadFile("../../../examples/tariffs/aws-lambda.toml")
	if err != nil {
		f.Fatal(err)
	}
	const price = "[[price]]\nof = 'gib_seconds'\nprice = '1'\n"
	f.Add(string(lambda), "shop", uint64(3e6), uint64(3e15), uint64(1e15))
	f.Add(steps, "=1+1", uint64(1500), uint64(0), uint64(1<<64-1))
	f.Add("currency = 'EUR'\n"+price+"regions = ['EU']\n"+price+"regions = ['fra']\nfree = 1", "a,\"b", uint64(1), uint64(1), uint64(1<<40))
	f.Add("currency = 'EUR'\nleast = {time = '1m', memory = '1GiB'}\n"+price, "", uint64(4e8), uint64(4e14), uint64(1))
	f.Add("currency = 'EUR'\nleast = {time = '1s', memory = '100KiB'}\n"+price, "", uint64(1), uint64(1), uint64(0))
	f.Fuzz(func(t *testing.T, text, account string, requests, wall, amount uint64) {
		tariff, err := ParseTariffFor("tariff.toml", []byte(text), perigee.BuiltinRegions())
		if err != nil {
			if tariff, err = ParseTariff("tariff.toml", []byte(text)); err != nil {
				return
			}
		}
		counts := usage.Counts{Requests: requests, Wall: wall, PageMicros: amount, Fuel: amount, BytesIn: amount, BytesOut: amount, Stored: amount}
		var rows []usage.Used
		for _, region := range []perigee.Region{"fra", "ams", "wdc"} {
			rows = append(rows, usage.Used{Key: usage.Key{Function: "f", Region: region, Account: account}, Counts: counts})
		}
		b := Make(tariff, december, rows)
		for i := range rows {
			checkQuantities(t, tariff, b, &rows[i])
		}
		for _, write := range []func(io.Writer) error{b.WriteCSV, b.WriteFOCUS} {
			var out bytes.Buffer
			if err := write(&out); err != nil {
				t.Fatal(err)
			}
			if records, err := csv.NewReader(&out).ReadAll(); err != nil || len(records) != 1+len(b.Lines) {
				t.Fatalf("%d CSV records for %d lines: %v", len(records), len(b.Lines), err)
			}
		}
		if _, err := json.Marshal(b); err != nil {
			t.Fatal(err)
		}
	})
}

// checkQuantities checks that the tiers of a bill add up to the usage of a row, which is the only one in its region.
// Memory time must instead reach both the usage and the tariff's minimum.
func checkQuantities(t *testing.T, tariff *Tariff, b *Bill, row *usage.Used) {
	for _, unit := range billingUnits {
		if tariff.priceOf(unit.name, row.Region) == nil {
			continue
		}
		billed := new(big.Rat)
		for _, l := range b.Lines {
			if l.Quantity.toRat().Sign() <= 0 || l.Cost.toRat().Sign() < 0 {
				t.Fatalf("line %+v", l)
			}
			if l.Of == unit.name && l.Region == row.Region {
				billed.Add(billed, l.Quantity.toRat())
			}
		}
		count := big.NewRat(1, unit.countsPerUnit)
		used := new(big.Rat).Mul(new(big.Rat).SetUint64(unit.counter(&row.Counts)), count)
		if c := billed.Cmp(used); c < 0 || (c > 0 && unit.name != "gib_seconds") {
			t.Fatalf("billed %s %s, but %s were used", Decimal{billed}, unit.name, Decimal{used})
		}
		if unit.name != "gib_seconds" {
			continue
		}
		least := new(big.Rat).SetUint64(row.Requests)
		least.Mul(least, big.NewRat(int64(tariff.Least.Time), 1e9)).Mul(least, big.NewRat(int64(tariff.Least.Memory), 1<<30))
		if new(big.Rat).Add(billed, count).Cmp(least) <= 0 { // less than one count is lost to rounding
			t.Fatalf("billed %s GiB-seconds, but the minimum is %s", Decimal{billed}, Decimal{least})
		}
	}
}
