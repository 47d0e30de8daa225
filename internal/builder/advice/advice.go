// Package advice has the remedies that the builders of several languages suggest.
package advice

// Container is the remedy for code that cannot run as WebAssembly.
const Container = "run the app natively with [container] in perigee.toml (docs/write/containers.md)"
