from flask import Flask

app = Flask(__name__)


@app.get('/items')
def items():
    return [{'id': i, 'name': f'item {i}'} for i in range(20)]
