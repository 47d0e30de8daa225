package store

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestDatabaseWithoutStoresClosesOnlyIfNothingElseNeedsIt(t *testing.T) {
	for name, tt := range map[string]struct {
		settings Settings
		want     Failure
	}{
		"unused":          {Settings{}, Succeeded},
		"pending restore": {Settings{Restore: Restore{Pending: true}}, ConditionFailed},
		"further cell":    {Settings{Uses: Cells, Cells: new(perigee.CellRegistry).With(perigee.Cell{Number: 3})}, ConditionFailed},
	} {
		update(t, newDB(t), func(tx *Tx) {
			tx.SetSettings(tt.settings)
			got := tx.Apply(1, newCommand(epoch, CloseOp())).Failure
			if isClosed := tx.Settings().ClosedAt != 0; got != tt.want || isClosed != (tt.want == Succeeded) {
				t.Errorf("%s: the result is %v, want %v; closed: %v", name, got, tt.want, isClosed)
			}
		})
	}
}
