package survive

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
)

// MoveObject asks a node to move a Durable Object to a node or region, and waits for the result.
func (c *Cluster) MoveObject(ctx context.Context, via int, function, class, name, to string) error {
	query := url.Values{"object": {name}, "to": {to}}
	body, err := c.machines[via].operator.Objects(ctx, http.MethodPost, []string{function, class, "move"}, query, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(io.Discard, body)
	return err
}

// WaitCellsReplicated is like WaitReplicated, for every cell of a function.
func (c *Cluster) WaitCellsReplicated(ctx context.Context, function string) error {
	s, err := c.machines[0].operator.State(ctx, function)
	if err != nil {
		return err
	}
	for name, cell := range s.Cells {
		if cell.Function != function {
			continue
		}
		if _, err := c.WaitReplicated(ctx, name); err != nil {
			return fmt.Errorf("cell %d: %w", cell.Cell, err)
		}
	}
	_, err = c.WaitReplicated(ctx, function)
	return err
}
