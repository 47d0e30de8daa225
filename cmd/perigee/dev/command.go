package dev

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// runCommand deploys the projects without watching them, and returns the result of Command.
func (d *session) runCommand(ctx context.Context) error {
	failures := map[*function]error{}
	d.deployAll(func(f *function) { failures[f] = f.tryDeploy(ctx) })

	var functions []FunctionInfo
	var errs []error
	for _, f := range d.functions {
		if err := failures[f]; err != nil {
			errs = append(errs, fmt.Errorf("%s%w", d.label(f.name), err))
		}
		functions = append(functions, f.info())
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	return d.Command(functions)
}

// localURL returns the address at which the session's user, or its command, reaches the function.
func (f *function) localURL() string {
	if f.session.Command == nil {
		return f.proxy.address
	}

	// Some clients resolve localhost only to ::1, or send it to a web proxy.
	return strings.Replace(f.proxy.address, "localhost", f.session.Address.localIP(), 1)
}
