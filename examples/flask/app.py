"""A guest book in Flask. Before the first start: pip install --target lib flask"""
from flask import Flask, jsonify, render_template, request

app = Flask(__name__)
GUESTS = ['Ada', 'Grace']


@app.get('/')
def page():
    return render_template('guests.html', guests=GUESTS, region=request.headers.get('perigee-region'))


@app.post('/guests')
def add():
    GUESTS.append(request.get_json()['name'])  # not persistent: each request starts with the original list
    return jsonify(GUESTS), 201
