"""Perigee compiles templates during startup, which must not change what they render."""
from flask import Flask, render_template, request, request_started
from jinja2 import DictLoader, pass_context

app = Flask(__name__)
app.add_template_filter(lambda text: f"{request.args['lang'] if request else 'default'}:{text}", 'translate')
app.add_template_filter(pass_context(lambda context, name: context[name]), 'lookup')
app.add_template_test(lambda name: bool(request) and name in request.args, 'given')

# Perigee's own app, which rehearses requests during startup, must not reach a receiver.
other_apps = []
request_started.connect(lambda sender, **_: sender is app or other_apps.append(sender.name), weak=False)


@app.get('/others')
def others():
    return {'others': other_apps}


@app.get('/filters')
def filters():
    app.jinja_env.globals['site'] = 'shop'
    return render_template('filters.html')


@app.get('/theme')
def theme():
    app.jinja_loader.searchpath.insert(0, f'{app.root_path}/templates/dark')
    return render_template('theme.html')


@app.get('/trim')
def trim():
    app.jinja_env.trim_blocks = True
    return render_template('trim.html')


@app.get('/loader')
def loader():
    app.jinja_loader = DictLoader({'loader.html': 'from a dictionary'})
    return render_template('loader.html')
