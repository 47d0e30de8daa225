package source

import "testing"

func TestBroadcastsAreRecognized(t *testing.T) {
	script := func(text string) []string {
		return scriptBroadcastWarnings([]byte("// node_modules/ws/index.js\nGUID = '258EAFA5-E914'; all.forEach((s) => s.send(1))\n\n// server.js\n" + text))
	}
	python := func(text string) []string {
		return PythonBroadcastWarnings(map[string][]byte{"app.py": []byte("from fastapi import WebSocket\n" + text)})
	}
	golang := func(text string) []string { return GoBroadcastWarnings([]byte("var u websocket.Upgrader\n" + text)) }
	for _, c := range []struct {
		warnings func(string) []string
		text     string
		want     bool
	}{
		{script, "wss.clients.forEach((client) => {\n  if (client.readyState === 1) {\n    client.send(data);", true},
		{script, "io.emit('message', text);", true},
		{script, "ws.on('message', (data) => ws.send(data));", false},
		{python, "    for connection in self.active_connections:\n        await connection.send_text(message)", true},
		{python, "await asyncio.gather(*(s.send_json(x) for s in watchers))", true},
		{python, "    async for text in socket.iter_text():\n        await socket.send_text(text)", false},
		{golang, "for client := range h.clients {\n\tclient.send <- message", true},
		{golang, "for _, item := range items {\n\tconn.WriteJSON(item)", false},
	} {
		if got := len(c.warnings(c.text)) > 0; got != c.want {
			t.Errorf("%q: warned %t, want %t", c.text, got, c.want)
		}
	}
}
