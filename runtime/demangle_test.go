package runtime

import (
	"strings"
	"testing"
)

var pathBySymbol = map[string]string{
	"_ZN4core9panicking5panic17h0123456789abcdefE":                             "core::panicking::panic",
	"_ZN4shop6handle28_$u7b$$u7b$closure$u7d$$u7d$17h0123456789abcdefE.llvm.1": "shop::handle::{{closure}}",
	"_ZN35_$LT$shop..Cart$u20$as$u20$Drop$GT$4drop17h0123456789abcdefE":        "<shop::Cart as Drop>::drop",
	"_ZN99short17h0123456789abcdefE":                                           "_ZN99short17h0123456789abcdefE",
	"main.serve":                                                               "main.serve",

	"_RNvNtCs1234_4core9panicking9panic_fmt":                  "core::panicking::panic_fmt",
	"_RNCNvCs1234_4shop6handle0B3_.llvm.1":                    "shop::handle::{closure#0}",
	"_RNvXCs15kBYyAo9fc_7mycrateNtB2_7ExampleNtB2_5Trait3foo": "<mycrate::Example as mycrate::Trait>::foo",
	"_RINvCs7qp2U7fqm6G_7mycrate7exampleAtj8_EB2_":            "mycrate::example",
	"_RNvYTRShQAmj4_ENtC4shop4Cart5total":                     "<(&[u8], &mut [u32; 4]) as shop::Cart>::total",
	"_RNvMC4shopDINtC4core2FnTFUKCmEuEEp6OutputuEL_4call":     "<dyn core::Fn<Output = ()>>::call",
	"_RNCINvC4shop6handleNtC4sh":                              "_RNCINvC4shop6handleNtC4sh",
	"_RNvB_1a":                                                "_RNvB_1a",
	"_Run":                                                    "_Run",

	"_RNCINvC4shop6handle" + strings.Repeat("NtC4shop4Cart", 500) + "E0": "shop::handle::{closure#0}",
}

func TestRustSymbolsBecomePaths(t *testing.T) {
	for symbol, want := range pathBySymbol {
		if got := demangleRust(symbol); got != want {
			t.Errorf("%s: got %s, want %s", symbol, got, want)
		}
	}
}

func FuzzRust(f *testing.F) {
	for symbol := range pathBySymbol {
		f.Add(symbol)
	}
	f.Fuzz(func(t *testing.T, symbol string) {
		if path := demangleRust(symbol); len(path) > max(2*len(symbol), maxPathBytes) {
			t.Errorf("%q has grown to %q", symbol, path)
		}
	})
}
