package group

import (
	"log/slog"
	"sync"
)

// CellService decides which further cells exist: it creates, reinstates, retires and deletes them. The Service runs each of them like
// any other group. Its methods are safe for concurrent use.
type CellService struct {
	groups   *Service
	cfg      *Config
	log      *slog.Logger
	failures sync.Map // by cellRequest: the error of the last attempt, while the cell is being created
}

// Cells returns the node's CellService.
func (s *Service) Cells() *CellService { return s.cells }

func (s *CellService) routes() map[string]PeerHandler {
	return map[string]PeerHandler{
		"POST /state/new-cell/{function}":    s.serveNewCell,
		"POST /state/birth-cell/{function}":  s.serveDirectory,
		"POST /state/found-cell/{function}":  s.serveFoundCell,
		"POST /state/retire-cell/{function}": s.serveRetireCell,
		"POST /state/unused-cell/{function}": s.serveUnusedCell,
	}
}
