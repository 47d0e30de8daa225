package bundle

import "github.com/perigee-edge/perigee"

func (c *manifestChecker) checkBudget(m *perigee.Manifest) {
	b := &m.Budget
	if *b == (perigee.Budget{}) {
		return
	}
	if err := b.Amount.Check(); err != nil {
		c.addProblem("budget.amount", "%v", err)
	} else if b.Amount.Float() == 0 {
		c.addProblem("budget.amount", "the budget must be greater than 0: raise it, or remove the function")
	}
	c.checkEmptyOrOneOf("budget.for", b.For, perigee.BudgetFunction, perigee.BudgetAccount)
	c.checkEmptyOrOneOf("budget.then", b.Then, perigee.BudgetStop, perigee.BudgetThrottle, perigee.BudgetWarn)
	if b.For == perigee.BudgetAccount && m.Account == "" {
		c.addProblem("budget.for", `an account budget requires an account: add account = "…"`)
	}
	sum := 0.0
	for _, p := range []struct {
		key   string
		price perigee.Amount
	}{
		{"requests", b.Price.Requests}, {"fuel", b.Price.Fuel}, {"gib_seconds", b.Price.GiBSeconds},
		{"gb_in", b.Price.GBIn}, {"gb_out", b.Price.GBOut},
	} {
		if err := p.price.Check(); p.price != "" && err != nil {
			c.addProblem("budget.price."+p.key, "%v", err)
		}
		sum += p.price.Float()
	}
	if sum == 0 {
		c.addProblem("budget.price", `all prices are zero: add at least one unit price, like requests = "0.0000002"`)
	}
}
