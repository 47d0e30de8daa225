//go:build !linux

package sandbox

import "fmt"

var errNeedsLinux = fmt.Errorf("%w: they need Linux, so run Perigee in WSL or another Linux virtual machine, or deploy to a Linux node", ErrUnsupported)

func launch(Config) (*Service, error) { return nil, errNeedsLinux }

func replaceDescriptor(_, _ int) error { return errNeedsLinux }

func allowGatewaySource(int) error { return errNeedsLinux }
