# shellcheck shell=bash disable=SC2154,SC2034,SC2120 # See common.sh.
SCHEME=mongodb CLIENT=mongodump SOCKET=$PWD/live/m.sock
# shellcheck source=/dev/null
. "$TESTS/table/database.sh"
# No collection may have a dollar sign in its name.
export PLAIN ODD=${ODD/\$(ran)/}
dropping='import hashlib; c.drop_database("shop"); c.drop_database("old"); odd = os.environ["ODD"]'
making="$dropping; c.shop.create_collection('orders'); c.shop.create_collection(odd)"
# The application has made its collections, and noted their version.
seeding="$making; c.shop[odd].insert_many({'_id': n} for n in range(3))"
orders_of() {
    echo "c.shop.orders.insert_many({'_id': n, 's': hashlib.md5(b'$1%d' % n).hexdigest() + os.environ['PLAIN']} for n in range(8000))"
}

drop() { py "$dropping"; }
empty() { py "$making"; }
exchange() { py "$seeding"; }
fill() { py "$seeding; $(orders_of first)"; }
look() { py "d = c['${1:-shop}']; print(list(d.orders.find().sort('_id')), list(d[os.environ['ODD']].find()))" | cksum; }
change() { py 'c.shop.orders.insert_one({"s": os.environ["PLAIN"]})'; }
ravage() { py "import hashlib; c.shop.orders.delete_many({}); $(orders_of encrypted)"; }
finds_odd() { py 'assert c.shop[os.environ["ODD"]].count_documents({}) == 3'; }
is_well() { py 'assert not c.admin.command("currentOp").get("fsyncLock")'; }
inventory() { py 'print(c.list_database_names(), sorted(c.shop.list_collection_names()), c.admin.command("usersInfo")["users"])'; }
