// Package starters deploys the projects that the generators of frameworks create, as a new user would, and uses them in
// Chromium. Run it with `make test-starters`.
package starters
