package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func TestScopedKeyCannotControlOtherAccounts(t *testing.T) {
	t.Parallel()
	f, ctx := cluster(t, "fra"), t.Context()
	blogKey := loginWith(t, f, record.Scope{Functions: []string{"blog"}}).UserClient
	salesKey := loginWith(t, f, record.Scope{Functions: []string{"blog"}, Accounts: []string{"sales"}}).UserClient
	var none perigee.Budget
	spent := perigee.Budget{Amount: "1", For: perigee.BudgetAccount, Price: perigee.Prices{Requests: "2"}}
	deployIn := func(p *admin.UserClient, name, account string, budget perigee.Budget) error {
		fn := pack(t, name, nil, perigee.Policy{})
		fn.Account, fn.Budget = account, budget
		body := fn.Open()
		defer body.Close()
		_, err := p.DeployWith(ctx, admin.DeployOptions{Rollout: placement.RolloutAll}, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, nil)
		return err
	}
	awaitStatus := func(name string, want int) {
		t.Helper()
		eventually(t, time.Minute, fmt.Sprint(name, " returns ", want), func() error {
			if a, err := get(ctx, f, f.Members()[0], name); a.status != want {
				return fmt.Errorf("%+v, %v", a, err)
			}
			return nil
		})
	}
	awaitBudgets := func(p *admin.UserClient, want int) {
		t.Helper()
		eventually(t, time.Minute, fmt.Sprint(want, " budgets are visible"), func() error {
			if list, err := p.Budgets(ctx); err != nil || len(list) != want {
				return fmt.Errorf("%+v, %v", list, err)
			}
			return nil
		})
	}

	// A key may use an account that nobody else uses.
	noError(t, deployIn(blogKey, "blog", "sales", spent))
	awaitStatus("blog", 503)
	awaitBudgets(blogKey, 1)

	// Its budget does not stop another team's function that joins later, and the spending is no longer visible to it.
	noError(t, deployIn(f.Operator(), "shop", "sales", perigee.Budget{Amount: "1000000", Price: spent.Price}))
	awaitBudgets(f.Operator(), 2)
	awaitStatus("shop", 200)
	awaitBudgets(blogKey, 0)

	// The key can keep its function in the shared account, but cannot set a budget or rejoin.
	noError(t, deployIn(blogKey, "blog", "sales", none))
	wantError(t, "declare a budget", deployIn(blogKey, "blog", "sales", spent), "may not declare a budget", "--accounts sales")
	_, err := blogKey.Rollback(ctx, "blog", admin.DeployOptions{})
	wantError(t, "roll back to a budget", err, "may not declare a budget")
	noError(t, deployIn(blogKey, "blog", "", none))
	wantError(t, "join the account", deployIn(blogKey, "blog", "sales", none), "may not add a function")

	// A key that lists the account controls its budgets, and cannot move a function out of it.
	noError(t, deployIn(salesKey, "blog", "sales", spent))
	awaitStatus("shop", 503)
	awaitBudgets(salesKey, 1)
	wantError(t, "leave the account", deployIn(salesKey, "blog", "", none), "only accounts matching sales")
}
