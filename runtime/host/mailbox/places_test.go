package mailbox

import "testing"

func TestEachOfAThousandClientsHasAnOutboundPlace(t *testing.T) {
	for clients, want := range map[int]int{0: 16, 2: 32, 16: 256, 300: 824, 1000: maxPlaces} {
		if got := (&Mailbox{peakClients: clients}).OutboundPlaces(); got != want {
			t.Errorf("%d clients have %d places, want %d", clients, got, want)
		}
	}
}
