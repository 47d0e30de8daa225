"""A Flask factory with a template and a session."""
from flask import Flask, render_template, session


def create_app():
    app = Flask(__name__)
    app.secret_key = 'for tests'

    @app.get('/')
    def index():
        session['visits'] = session.get('visits', 0) + 1
        return render_template('index.html', names=['tea', 'café', '<milk>'])
    return app
