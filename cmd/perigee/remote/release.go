package remote

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/bundle/command"
	"github.com/perigee-edge/perigee/node/admin"
)

// StopTimeout is how long an interrupted client waits for a command to stop.
const StopTimeout = 10 * time.Second

// interruptedRelease returns the error of a deploy that ended during its release command. If the user has interrupted the
// deploy, it stops the command.
func interruptedRelease(ctx context.Context, p *admin.UserClient, function string, started *admin.DeployEvent, err error) error {
	info := command.Info{ID: string(started.Revision), Node: started.Node}
	if ctx.Err() == nil && !errors.Is(err, admin.ErrDeployCutOff) {
		return err
	}
	if ctx.Err() != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), StopTimeout)
		defer cancel()
		signed, err := p.SignCommand(ctx, command.Request{Node: info.Node, ID: info.ID, Function: function})
		if err == nil {
			_, err = command.Follow(ctx, command.Cursor{Stop: true}, func(ctx context.Context, at command.Cursor) (command.Status, error) {
				return p.CallCommand(ctx, function, command.Call{Signed: signed, Cursor: at})
			}, func(command.Status) {})
		}
		if err == nil {
			return errors.New("interrupted: the release command has stopped, and the revision is not live")
		}
	}
	return fmt.Errorf("the connection ended during the release command, which may still be running: see its result with "+
		"`perigee run --attach %s %s`; the next deploy runs it again", info.Handle(), function)
}
