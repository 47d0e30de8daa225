package bundle

import (
	"strings"
	"testing"
)

func TestInvalidBudgetInManifestIsRejected(t *testing.T) {
	const head = "name = 'a'\nwasm = 'a.wasm'\n"
	for text, want := range map[string]string{
		"[budget]\namount = '20'\nprice = { requests = '0.1' }":                              "",
		"account = 'shop'\n[budget]\namount = '20'\nfor = 'account'\nprice = { fuel = '1' }": "",
		"account = 'Shop'":                                              "f.toml:3:1: account: \"Shop\" contains",
		"[budget]\namount = '20'":                                       "budget.price: all prices are zero",
		"[budget]\nprice = { fuel = '1' }":                              "budget.amount: \"\" is not a valid amount",
		"[budget]\namount = '0.0'\nprice = {fuel = '1'}":                "f.toml:4:1: budget.amount: the budget must be greater than 0",
		"[budget]\namount = '1e9'\nprice = {fuel = '1'}":                "f.toml:4:1: budget.amount: \"1e9\" is not a valid amount",
		"[budget]\namount = '1'\nprice = {fuel = '-1'}":                 "budget.price.fuel: \"-1\" is not a valid amount",
		"[budget]\namount = '1'\nfor = 'account'\nprice = {fuel = '1'}": "f.toml:5:1: budget.for: an account budget requires an account",
		"[budget]\namount = '1'\nthen = 'cry'\nprice = {fuel = '1'}":    "f.toml:5:1: budget.then:",
	} {
		switch _, err := ParseManifest("f.toml", []byte(head+text)); {
		case want == "" && err != nil:
			t.Errorf("%s\n%v", text, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s\n%v\nwant %s", text, err, want)
		}
	}
}
