package tariff

import (
	"encoding/csv"
	"io"
	"strings"
	"time"
)

// WriteCSV writes the bill as CSV, with one row per line item.
func (b *Bill) WriteCSV(w io.Writer) error {
	out := csv.NewWriter(w)
	_ = out.Write([]string{"month", "account", "function", "region", "of", "tier", "quantity", "price", "cost", "currency"}) // a write error is reported after Flush
	for i := range b.Lines {
		l := &b.Lines[i]
		_ = out.Write(escapeFormulas([]string{b.From.Format("2006-01"), l.Account, l.Function, string(l.Region), l.Of, l.Tier,
			l.Quantity.String(), l.Price.String(), l.Cost.String(), b.Currency}))
	}
	out.Flush()
	return out.Error()
}

// escapeFormulas prefixes an apostrophe to each cell that a spreadsheet would evaluate. Numbers are not affected, because
// a bill has no negative ones.
func escapeFormulas(cells []string) []string {
	for i, cell := range cells {
		if strings.IndexAny(cell, "\t\r\n") == 0 || strings.IndexAny(strings.TrimSpace(cell), "=+-@＝＋－＠") == 0 {
			cells[i] = "'" + cell
		}
	}
	return cells
}

// focusServices maps each ServiceCategory to a ServiceName. FOCUS allows a service only one category.
var focusServices = map[string]string{"Compute": "Functions", "Networking": "Data Transfer", "Storage": "State Storage"}

// focusUnitNames maps each unit to its names in the FinOps Open Cost and Usage Specification (FOCUS) 1.2.
var focusUnitNames = map[string]struct{ unit, meter, category, subcategory string }{
	"requests":          {"Requests", "Requests", "Compute", "Serverless Compute"},
	"fuel":              {"Fuel", "Fuel", "Compute", "Serverless Compute"},
	"gib_seconds":       {"GiB-Seconds", "Memory Time", "Compute", "Serverless Compute"},
	"gb_in":             {"GB", "Data In", "Networking", "Other (Networking)"},
	"gb_out":            {"GB", "Data Out", "Networking", "Other (Networking)"},
	"stored_gib_months": {"GiB-Months", "Stored Data", "Storage", "Other (Storage)"},
}

// WriteFOCUS writes the bill as CSV in the FOCUS 1.2 format. It includes all mandatory columns and the conditional
// columns that apply to functions.
func (b *Bill) WriteFOCUS(w io.Writer) error {
	from, to := b.From.Format(time.RFC3339), b.To.Format(time.RFC3339)
	out := csv.NewWriter(w)
	for i := -1; i < len(b.Lines); i++ {
		var l Line
		if i >= 0 {
			l = b.Lines[i]
		}
		of, account, tier := focusUnitNames[l.Of], l.Account, l.Tier
		if account == "" {
			account = "none"
		}
		if tier == "" {
			tier = "first"
		}
		resourceType := "Function"
		if l.Function == "" { // usage that overflowed the table has no resource
			resourceType = ""
		}
		var names, cells []string
		for _, c := range [...][2]string{
			{"BilledCost", l.Cost.stringWithPoint()},
			{"BillingAccountId", account},
			{"BillingAccountName", account},
			{"BillingCurrency", b.Currency},
			{"BillingPeriodEnd", to},
			{"BillingPeriodStart", from},
			{"ChargeCategory", "Usage"},
			{"ChargeClass", ""},
			{"ChargeDescription", of.meter + " of " + l.Function + " in " + string(l.Region)},
			{"ChargeFrequency", "Usage-Based"},
			{"ChargePeriodEnd", to},
			{"ChargePeriodStart", from},
			{"ConsumedQuantity", l.Quantity.stringWithPoint()},
			{"ConsumedUnit", of.unit},
			{"ContractedCost", l.Cost.stringWithPoint()},
			{"ContractedUnitPrice", l.Price.stringWithPoint()},
			{"EffectiveCost", l.Cost.stringWithPoint()},
			{"InvoiceIssuerName", b.Name},
			{"ListCost", l.Cost.stringWithPoint()},
			{"ListUnitPrice", l.Price.stringWithPoint()},
			{"PricingCategory", "Standard"},
			{"PricingQuantity", l.Quantity.stringWithPoint()},
			{"PricingUnit", of.unit},
			{"ProviderName", b.Name},
			{"PublisherName", b.Name},
			{"RegionId", string(l.Region)},
			{"RegionName", string(l.Region)},
			{"ResourceId", l.Function},
			{"ResourceName", l.Function},
			{"ResourceType", resourceType},
			{"ServiceCategory", of.category},
			{"ServiceName", focusServices[of.category]},
			{"ServiceSubcategory", of.subcategory},
			{"SkuId", l.Of},
			{"SkuMeter", of.meter},
			{"SkuPriceId", l.Of + " " + string(l.Region) + " " + tier}, // one ID must have one price
			{"SkuPriceDetails", `{"x_Tier":"` + tier + `"}`},
			{"InvoiceId", ""}, // null, because Perigee issues no invoices
		} {
			names, cells = append(names, c[0]), append(cells, c[1])
		}
		if i < 0 {
			cells = names
		}
		_ = out.Write(escapeFormulas(cells)) // a write error is reported after Flush
	}
	out.Flush()
	return out.Error()
}
