package perigee

import (
	"fmt"
	"regexp"
	"strconv"
)

// Budget limits the monthly cost of a function or of its account. The zero Budget sets no limit.
//
// Budgets, including account budgets, are declared in the manifest. They are therefore reviewed and rolled back with
// the code, and a deploy reports nodes too old to enforce them. Prices are included because nodes have no price list.
type Budget struct {
	Amount Amount `toml:"amount" json:"amount"`       // limit per calendar month (UTC); "" = no budget
	For    string `toml:"for" json:"for,omitempty"`   // BudgetFunction, the default, or BudgetAccount
	Then   string `toml:"then" json:"then,omitempty"` // BudgetStop, the default, BudgetThrottle or BudgetWarn
	Price  Prices `toml:"price" json:"price"`
}

// Values of Budget.For, which selects the functions that count toward the budget and are limited by it.
const (
	BudgetFunction = "function" // this function
	BudgetAccount  = "account"  // all functions of the account; the lowest account budget applies
)

// Values of Budget.Then, which selects the action when the budget is exhausted.
const (
	BudgetStop     = "stop"     // reject requests until the next month
	BudgetThrottle = "throttle" // after 80% is spent, spread the remainder over the whole month
	BudgetWarn     = "warn"     // only log a warning
)

// Prices holds the unit prices in the budget's currency.
type Prices struct {
	Requests   Amount `toml:"requests" json:"requests,omitempty"`
	Fuel       Amount `toml:"fuel" json:"fuel,omitempty"`
	GiBSeconds Amount `toml:"gib_seconds" json:"gib_seconds,omitempty"`
	GBIn       Amount `toml:"gb_in" json:"gb_in,omitempty"`
	GBOut      Amount `toml:"gb_out" json:"gb_out,omitempty"`
}

// Amount is a decimal number in text form, such as "0.20". The empty string means 0.
type Amount string

var amountPattern = regexp.MustCompile(`^[0-9]{1,15}(\.[0-9]{1,18})?$`)

// Check returns an error if a is not a valid decimal.
func (a Amount) Check() error {
	if !amountPattern.MatchString(string(a)) {
		return fmt.Errorf("%.40q is not a valid amount: use a decimal like \"0.20\"", string(a))
	}
	return nil
}

// Float returns a as a float64, or 0 if a is invalid.
func (a Amount) Float() float64 {
	if a.Check() != nil {
		return 0
	}
	f, _ := strconv.ParseFloat(string(a), 64) // validated above
	return f
}
