package starters

var fastAPIStarter = starter{
	name: "fastapi-new",
	generate: `python3 -m venv tools; tools/bin/pip install -q --no-compile fastapi-new==0.0.7 uv==0.14.0
		PATH="$PWD/tools/bin:$PATH" UV_PYTHON_DOWNLOADS=never fastapi-new $NAME`,
	check: checkFastAPI,
}

func checkFastAPI(a *app) {
	a.edit("main.py", `app = FastAPI\(\)`, "import guests\n$0\napp.include_router(guests.router)")
	g := &guestbook{app: a, heading: "First edition"}
	g.checkDeploys("guests.py")
}
