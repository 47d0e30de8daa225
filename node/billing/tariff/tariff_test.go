package tariff

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
)

var december = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)

func parse(t *testing.T, text string) *Tariff {
	t.Helper()
	tariff, err := ParseTariff("tariff.toml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return tariff
}

// used returns a usage record in which each request used the given memory pages for the given time.
func used(function, region, account string, requests, pages uint64, each time.Duration) usage.Used {
	wall := requests * uint64(each)
	return usage.Used{
		Key:    usage.Key{Function: function, Region: perigee.Region(region), Account: account, Revision: "a1", Caller: "wdc"},
		Counts: usage.Counts{Requests: requests, Wall: wall, PageMicros: pages * (wall / 1000)},
	}
}

// TestBillMatchesLambdaPricingExamples computes the examples of the pricing page of AWS Lambda, and one of many short
// requests.
func TestBillMatchesLambdaPricingExamples(t *testing.T) {
	text, err := os.ReadFile("../../../examples/tariffs/aws-lambda.toml")
	if err != nil {
		t.Fatal(err)
	}
	tariff := parse(t, string(text))
	for _, c := range []struct {
		what  string
		row   usage.Used
		total string
	}{
		{"3 million requests of a second with 512 MiB", used("f", "fra", "", 3e6, 8192, time.Second), "18.73337"},       // 1.1e6 × 0.0000166667 + 2 × 0.20
		{"30 million requests of 200 ms with 128 MiB", used("f", "fra", "", 30e6, 2048, 200*time.Millisecond), "11.63"}, // 350,000 × 0.0000166667 + 29 × 0.20
		{"as much with 1 MiB", used("f", "fra", "", 30e6, 16, 200*time.Millisecond), "11.63"},
		{"10 billion of 50 µs with 1 MiB", used("f", "fra", "", 10e9, 16, 50*time.Microsecond), "2013.97"}, // 1.25e6 GiB-seconds, since each counts as a millisecond
		{"10 billion of 50 µs with 256 MiB", used("f", "fra", "", 10e9, 4096, 50*time.Microsecond), "2034.80"},
		{"in the third step", used("f", "fra", "", 16e4, 16384, 5000*time.Second), "248327.37"}, // 16 billion GiB-seconds
	} {
		rows := []usage.Used{c.row}
		if c.what == "in the third step" { // more usage than one record can hold
			rows = slices.Repeat(rows, 20)
		}
		got := Make(tariff, december, rows).Total
		if _, decimals, _ := strings.Cut(c.total, "."); got.Round(len(decimals)) != c.total {
			t.Errorf("%s cost %s, want %s", c.what, got, c.total)
		}
	}
}

const steps = `
currency = "EUR"
[[price]]
of    = "requests"
price = "0.20"
per   = 1000
free  = 100
[[price.step]]
above = 1_000
price = "0.1"
[[price]]
of      = "fuel"
price   = "0.000000000001"
regions = ["fra"]
`

func TestBillPricesUsagePerAccountAndRegion(t *testing.T) {
	rows := []usage.Used{
		used("a", "fra", "shop", 1500, 1, time.Millisecond),
		used("b", "fra", "shop", 400, 1, time.Millisecond),
		used("b", "wdc", "shop", 100, 1, time.Millisecond),
		used("b", "fra", "", 50, 1, time.Millisecond), // another account has its own free amount
	}
	rows[1].Fuel, rows[2].Fuel = 1<<63, 7
	b := Make(parse(t, steps), december, rows)
	var out strings.Builder
	if err := b.WriteCSV(&out); err != nil {
		t.Fatal(err)
	}
	const want = `month,account,function,region,of,tier,quantity,price,cost,currency
2026-12,,b,fra,requests,free,50,0,0,EUR
2026-12,shop,a,fra,requests,,675,0.0002,0.135,EUR
2026-12,shop,a,fra,requests,above 1000,750,0.0001,0.075,EUR
2026-12,shop,a,fra,requests,free,75,0,0,EUR
2026-12,shop,b,fra,requests,,180,0.0002,0.036,EUR
2026-12,shop,b,fra,requests,above 1000,200,0.0001,0.02,EUR
2026-12,shop,b,fra,requests,free,20,0,0,EUR
2026-12,shop,b,fra,fuel,,9223372036854775808,0.000000000001,9223372.036854775808,EUR
2026-12,shop,b,wdc,requests,,45,0.0002,0.009,EUR
2026-12,shop,b,wdc,requests,above 1000,50,0.0001,0.005,EUR
2026-12,shop,b,wdc,requests,free,5,0,0,EUR
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
	if b.Total.String() != "9223372.316854775808" {
		t.Errorf("total %s", b.Total)
	}
	if len(b.Unpriced) != 1 || b.Unpriced[0] != "fuel in wdc" {
		t.Errorf("without a price: %q", b.Unpriced)
	}
	text, err := json.Marshal(b)
	if err != nil || !strings.Contains(string(text), `"total":9223372.316854775808`) {
		t.Errorf("%s, %v", text, err)
	}
}

// Random usage is split into tiers. The quantities must add up to the usage, and the costs to the cost of the total.
func TestPriceTiersAddUpToTotalUsageAndCost(t *testing.T) {
	tariff := parse(t, steps)
	for range 200 {
		var rows []usage.Used
		sum := uint64(0)
		for i := range 1 + rand.IntN(9) {
			n := rand.Uint64N(600)
			sum += n
			rows = append(rows, used("f"+strconv.Itoa(i), "wdc", "", n, 0, 0))
		}
		got := new(big.Rat)
		b := Make(tariff, december, rows)
		for _, l := range b.Lines {
			if l.Quantity.toRat().Sign() < 0 {
				t.Errorf("a line has %s", l.Quantity)
			}
			got.Add(got, l.Quantity.toRat())
		}
		first, above := uint64(0), uint64(0)
		if sum > 100 {
			first = min(sum, 1000) - 100
		}
		if sum > 1000 {
			above = sum - 1000
		}
		if cost := big.NewRat(int64(2*first+above), 10000); got.Cmp(new(big.Rat).SetUint64(sum)) != 0 || b.Total.toRat().Cmp(cost) != 0 {
			t.Errorf("%d requests: %s in lines, %s, want %s", sum, got, b.Total, Decimal{cost})
		}
	}
}

// The specification requires that cost is price times quantity, and that mandatory cells are not empty.
func TestFOCUSExportFillsMandatoryCellsAndCostIsPriceTimesQuantity(t *testing.T) {
	b := Make(parse(t, steps), december, []usage.Used{used("a", "fra", "shop", 1500, 1, time.Millisecond)})
	var out strings.Builder
	if err := b.WriteFOCUS(&out); err != nil {
		t.Fatal(err)
	}
	table, err := csv.NewReader(strings.NewReader(out.String())).ReadAll()
	if err != nil || len(table) != 4 {
		t.Fatalf("%q, %v", table, err)
	}
	for _, row := range table[1:] {
		cells := map[string]string{}
		for i, name := range table[0] {
			if cells[name] = row[i]; row[i] == "" && name != "ChargeClass" && name != "InvoiceId" {
				t.Errorf("%s is empty", name)
			}
		}
		number := func(name string) *big.Rat {
			r, ok := new(big.Rat).SetString(cells[name])
			if !ok {
				t.Fatalf("%s is %q", name, cells[name])
			}
			return r
		}
		if p := number("ContractedUnitPrice"); p.Mul(p, number("PricingQuantity")).Cmp(number("ContractedCost")) != 0 {
			t.Errorf("cost is not price times quantity: %q", cells)
		}
	}
}

func TestParseTariffRejectsInvalidTariffsWithReason(t *testing.T) {
	price := "currency = \"EUR\"\n[[price]]\nof = \"fuel\"\n"
	for text, want := range map[string]string{
		"":                                 "currency:",
		"currency = \"EUR\"":               "price: there is no price",
		"currency = \"euro\"\n[[price]]\n": "tariff.toml:1:1: currency: \"euro\" is not a valid currency",
		price + "price = 0.2":              "tariff.toml:4:1: price[0].price: got a number with a fraction: want text in double quotes",
		price + "price = \"0,2\"":          "tariff.toml:4:1: price[0].price: \"0,2\" is not a valid price: use a decimal like \"0.20\"",
		price + "prise = \"1\"":            "prise",
		price + "price = \"1\"\nper = 12":  "tariff.toml:5:1: price[0].per: 12 is not a power of ten",
		price + "price = \"1\"\nfree = 5\n[[price.step]]\nabove = 5\nprice = \"1\"":               "tariff.toml:7:1: price[0].step[0].above: threshold 5 is not above 5",
		price + "price = \"1\"\n[[price]]\nof = \"fuel\"\nprice = \"2\"":                          "tariff.toml:6:1: price[1].of: fuel has two prices without regions",
		price + "price = \"1\"\n[[price]]\nof = \"time\"\nprice = \"2\"":                          "price[1].of: \"time\" is not a known unit: use one of requests, fuel",
		price + "price = \"1\"\nregions = [\"fra\",\"fra\"]\n[[price]]\nof=\"fuel\"\nprice=\"2\"": "fuel has two prices in fra",
	} {
		if _, err := ParseTariff("tariff.toml", []byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n%v\nwant %s", text, err, want)
		}
	}
}

// TestFOCUSExportDescribesSameServiceOrPriceAlikeInEveryRow checks the rules that require one column to determine another.
func TestFOCUSExportDescribesSameServiceOrPriceAlikeInEveryRow(t *testing.T) {
	tariff := parse(t, `currency = "EUR"
price = [{of = "requests", price = "1", free = 1}, {of = "requests", price = "5", regions = ["fra"]},
  {of = "gb_out", price = "1"}, {of = "stored_gib_months", price = "1"}]`)
	rows := []usage.Used{used("a", "fra", "", 5, 0, 0), used("a", "wdc", "", 5, 0, 0)}
	rows[0].BytesOut, rows[0].Stored = 1, 1
	table := readTable(t, Make(tariff, december, rows).WriteFOCUS)
	for _, rule := range [][2]string{
		{"ServiceName", "ServiceCategory"}, {"ServiceName", "ServiceSubcategory"},
		{"SkuPriceId", "ListUnitPrice"}, {"SkuPriceId", "SkuId"}, {"SkuPriceId", "SkuPriceDetails"},
	} {
		seen := map[string]string{}
		for _, row := range table[1:] {
			key, value := row[slices.Index(table[0], rule[0])], row[slices.Index(table[0], rule[1])]
			if other, ok := seen[key]; ok && other != value {
				t.Errorf("%s %q has %s %q and %q", rule[0], key, rule[1], other, value)
			}
			if seen[key] = value; rule[1] == "SkuPriceDetails" && !json.Valid([]byte(value)) {
				t.Errorf("SkuPriceDetails %q is not JSON", value)
			}
		}
	}
}

func readTable(t *testing.T, write func(io.Writer) error) [][]string {
	t.Helper()
	var out strings.Builder
	if err := write(&out); err != nil {
		t.Fatal(err)
	}
	table, err := csv.NewReader(strings.NewReader(out.String())).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestCSVEscapesSpreadsheetFormulas(t *testing.T) {
	for _, text := range []string{"=1+1", "+1", "-1", "@A1", "\t=1", "\r=1", " =1"} {
		b := Make(parse(t, steps), december, []usage.Used{used(text, text, text, 1, 0, 0)})
		b.Name = text
		for _, write := range []func(io.Writer) error{b.WriteCSV, b.WriteFOCUS} {
			if row := readTable(t, write)[1]; slices.Contains(row, text) || !slices.Contains(row, "'"+text) {
				t.Errorf("%q is not escaped in %q", text, row)
			}
		}
	}
}

func TestTariffPricesApplyByRegionOrGroupAndConflictsAreRejected(t *testing.T) {
	catalogue := perigee.BuiltinRegions().With(perigee.RegionInfo{Code: "moon", Groups: []string{"space"}})
	rows := []usage.Used{used("a", "fra", "", 1, 0, 0), used("a", "ams", "", 1, 0, 0), used("a", "moon", "", 1, 0, 0)}
	for _, c := range []struct{ at10, at100, total, err string }{
		{"FRA", "moon", "111", ""},
		{"eu", "space", "120", ""},
		{"eu", "fra", "111", ""},
		{"space", "moon", "102", ""},
		{"eu", "eu27", "", "overlaps"},
		{"fra", "Fra", "", "two prices in fra"},
		{"frankfurt", "ams", "", `use the region code "fra"`},
		{"", "ams", "", "two prices"},
		{"mars", "ams", "", `price[1].regions: unknown region or group "mars"`},
	} {
		text := fmt.Sprintf(`currency = "EUR"
price = [{of = "requests", price = "1"}, {of = "requests", price = "10", regions = [%q]}, {of = "requests", price = "100", regions = [%q]}]`, c.at10, c.at100)
		tariff, err := ParseTariffFor("tariff.toml", []byte(text), catalogue)
		if err != nil {
			if c.err == "" || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%+v: %v", c, err)
			}
		} else if total := Make(tariff, december, rows).Total.String(); total != c.total {
			t.Errorf("%+v: total %s", c, total)
		}
	}
}
