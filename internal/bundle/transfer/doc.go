// Package transfer plans how a bundle or a layer reaches a node: as a difference from files that the node has, or in
// slices from several nodes.
package transfer
