package kv

import (
	"context"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee/storage/group"
)

// stagedCells is a copy of all groups of a function that is not in service yet.
type stagedCells struct {
	service *Service
	storage *group.Storage
	room    *group.RoomClaim
	cells   []*stagedCell // beginning with cell 0
}

type stagedCell struct {
	dumpLoader
	key group.Key
}

// load copies a function, and returns the cells that their jurisdiction keeps off this node.
func (c *stagedCells) load(ctx context.Context, function string) (leftOut []uint16, err error) {
	c.room, err = c.service.groups.ClaimRoom(c.sizeOf(ctx, function))
	if err != nil {
		return nil, fmt.Errorf("the data of %s was not copied, because %w: free space there", function, err)
	}
	defer c.room.Release()

	dumped, err := c.service.DumpAll(ctx, function, false, c.add)
	if err != nil {
		return nil, err
	}
	for name, err := range dumped.Omitted {
		key := group.KeyNamed(name)
		if key.Cell == 0 || c.service.checkDumpable(key) == nil {
			return nil, err
		}
		leftOut = append(leftOut, key.Cell)
	}
	slices.Sort(leftOut)
	return leftOut, nil
}

// sizeOf returns the bytes that load is going to copy, as far as the primaries tell.
func (c *stagedCells) sizeOf(ctx context.Context, function string) (total int64) {
	for _, key := range group.Keys(c.service.cfg.View()) {
		if key.Function == function && c.service.checkDumpable(key) == nil {
			size, _ := c.service.groups.StoredBytes(ctx, key) // the dump reports a primary that is unreachable
			total += size
		}
	}
	return total
}

func (c *stagedCells) add(name string, part []byte) error {
	c.room.Use(int64(len(part)))
	if err := c.service.cfg.Full(); err != nil {
		return err
	}
	if key := group.KeyNamed(name); len(c.cells) == 0 || c.cells[len(c.cells)-1].key != key {
		db, err := c.storage.Replicas.Stage()
		if err != nil {
			return err
		}
		c.cells = append(c.cells, &stagedCell{dumpLoader{db: db}, key})
	}
	return c.cells[len(c.cells)-1].add(part)
}

// install makes the copy the state of a function. The cells keep their numbers, because the IDs of objects contain them.
func (c *stagedCells) install(ctx context.Context, function string) error {
	for _, cell := range c.cells {
		key := group.Key{Function: function, Cell: cell.key.Cell}
		c.service.awaitVacancy(ctx, key)
		if _, err := c.service.groups.Replace(ctx, c.storage, key, cell.db, false); err != nil {
			return err
		}
	}
	return nil
}

func (c *stagedCells) discard() {
	for _, cell := range c.cells {
		_ = cell.close() // it fails only if load has
		c.storage.Replicas.Discard(cell.db)
	}
}
