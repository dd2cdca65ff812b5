"""A shop with a login and a cart. It uses Flask-Session and redis-py, and knows only the address in REDIS_URL.

The session holds nothing but the user's name. A session library stores a session as one string, so of two concurrent
changes only the later would stay. The cart is a hash of counters instead, in which every change counts.
"""

import os

import redis
from flask import Flask, abort, redirect, render_template_string, request, session
from flask_session import Session
from werkzeug import Response
from werkzeug.security import check_password_hash, generate_password_hash

PRODUCTS = ["bread", "butter", "eggs", "milk", "tea"]
PASSWORD_HASHES = {"alice": generate_password_hash("wonderland")}
CART_SECONDS = 30 * 24 * 3600

PAGE = """<!doctype html>
<title>Shop</title>
{% if user %}
  <h1>The cart of {{ user }}</h1>
  <ul>{% for product, count in cart %}<li>{{ count }} {{ product }}</li>{% endfor %}</ul>
  <form method="post">
    {% for product in products %}
      <p>{{ product }}
        <button formaction="/add/{{ product }}">Add one</button>
        <button formaction="/remove/{{ product }}">Remove</button>
    {% endfor %}
    <p><button formaction="/logout">Log out</button>
  </form>
{% else %}
  <form method="post" action="/login">
    <label>Name <input name="user" value="alice"></label>
    <label>Password (wonderland) <input name="password" type="password"></label>
    <button>Log in</button>
  </form>
{% endif %}
"""

store = redis.Redis.from_url(os.environ["REDIS_URL"])
app = Flask(__name__)
app.config.update(SESSION_TYPE="redis", SESSION_REDIS=store, SESSION_COOKIE_SAMESITE="Lax")
Session(app)


def cart_key() -> str:
    if "user" not in session:
        abort(401)
    return f"cart:{session['user']}"


@app.get("/")
def home() -> str:
    counts = store.hmget(cart_key(), PRODUCTS) if "user" in session else []
    cart = [(product, int(count)) for product, count in zip(PRODUCTS, counts) if count]
    return render_template_string(PAGE, user=session.get("user"), cart=cart, products=PRODUCTS)


@app.post("/login")
def login() -> Response:
    user = request.form["user"]
    if user not in PASSWORD_HASHES or not check_password_hash(PASSWORD_HASHES[user], request.form["password"]):
        abort(401)
    session["user"] = user
    # A new id makes the id from before the login worthless.
    app.session_interface.regenerate(session)  # type: ignore[attr-defined]
    return redirect("/")


@app.post("/logout")
def logout() -> Response:
    session.clear()
    return redirect("/")


@app.post("/add/<product>")
def add(product: str) -> Response:
    if product not in PRODUCTS:
        abort(404)
    with store.pipeline() as transaction:
        transaction.hincrby(cart_key(), product, 1)
        transaction.expire(cart_key(), CART_SECONDS)
        transaction.execute()
    return redirect("/")


@app.post("/remove/<product>")
def remove(product: str) -> Response:
    store.hdel(cart_key(), product)
    return redirect("/")
