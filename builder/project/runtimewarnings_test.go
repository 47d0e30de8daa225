package project

import "testing"

func TestPythonCodeThatWouldFailItsRequestsGetsAWarning(t *testing.T) {
	const hosts = "ALLOWED_HOSTS = ['127.0.0.1', '.vercel.app']"

	expectPacked(t, files{"app.py": hosts}, "Django answers 400")
	expectPacked(t, files{"app.py": hosts + "\nALLOWED_HOSTS.append(own)"}, "!Django answers 400")
	expectPacked(t, files{"app.py": "ALLOWED_HOSTS = ['localhost', 'shop.example.com']"}, "!Django answers 400")
	expectPacked(t, files{"app.py": "subprocess.run(['ffmpeg'])", "setup.py": "os.system('make')"}, "code in app.py starts other programs")
}

func TestServerThatWritesFilesGetsAWarning(t *testing.T) {
	writingTo := func(file string) files {
		return files{"index.js": "import { writeFileSync } from 'node:fs'; globalThis.save = (text) => writeFileSync('" + file + "', text);" + listeningServer}
	}

	expectPacked(t, writingTo("notes.json"), "index.js writes files")
	expectPacked(t, writingTo("/tmp/notes.json"), "!writes files")
	expectPacked(t, writingTo("notes.json").withManifest("adopt.disk = false"), "!writes files")
}
