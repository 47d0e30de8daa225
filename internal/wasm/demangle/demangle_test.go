package demangle

import "testing"

var pathBySymbol = map[string]string{
	"_ZN4core9panicking5panic17h0123456789abcdefE":                             "core::panicking::panic",
	"_ZN4shop6handle28_$u7b$$u7b$closure$u7d$$u7d$17h0123456789abcdefE.llvm.1": "shop::handle::{{closure}}",
	"_ZN35_$LT$shop..Cart$u20$as$u20$Drop$GT$4drop17h0123456789abcdefE":        "<shop::Cart as Drop>::drop",
	"_ZN99short17h0123456789abcdefE":                                           "_ZN99short17h0123456789abcdefE",
	"main.serve":                                                               "main.serve",
}

func TestRustSymbolsBecomePaths(t *testing.T) {
	for symbol, want := range pathBySymbol {
		if got := Rust(symbol); got != want {
			t.Errorf("%s: got %s, want %s", symbol, got, want)
		}
	}
}

func FuzzRust(f *testing.F) {
	for symbol := range pathBySymbol {
		f.Add(symbol)
	}
	f.Fuzz(func(t *testing.T, symbol string) {
		if path := Rust(symbol); len(path) > 2*len(symbol) {
			t.Errorf("%q has grown to %q", symbol, path)
		}
	})
}
