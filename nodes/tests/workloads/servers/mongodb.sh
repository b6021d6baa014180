# shellcheck shell=bash disable=SC2154 # servers.rs sets SCHEME, SOCKET and PASSWORD.
# The tools find no socket with capitals in its path.
[ ! -d "${SOCKET%/*}" ] || exec 7<"${SOCKET%/*}"
export URI="mongodb://%2Fproc%2Fself%2Ffd%2F7%2F${SOCKET##*/}/?directConnection=true"

create() { mkdir data; }
# serve [,ADDRESS OPTION...]
serve() { exec mongod --dbpath data --bind_ip "$SOCKET$1" --unixSocketPrefix "$PWD" --wiredTigerCacheSizeGB 0.25 "${@:2}"; }
py() { "${ZONEWARD_TEST_PYTHON:-python3}" -c "import os, bson, pymongo; c = pymongo.MongoClient(os.environ['URI'], journal=True); $1"; }
answers() { [ -S "$SOCKET" ] && py 'c.admin.command("ping")'; }

fill() {
  py 'c.shop.orders.insert_many({"_id": n, "l": bson.Int64(n), "p": bson.Decimal128("1.10"), "b": b"\0\xff"} for n in range(2000))
c.shop.orders.create_index("l"); c.shop.buyers.insert_one({})
c.admin.command("createUser", "saver", pwd=os.environ["PASSWORD"], roles=["backup", "restore"])'
}
grow() { py 'c.shop.bulk.insert_many({"s": os.urandom(1000)} for n in range(8000))'; }
orders() { mongoexport --quiet --uri="$URI" -d "$1" -c orders --jsonFormat=canonical --sort '{_id: 1}' | cksum; }
tables() { py "print(len(c['$1'].list_collection_names()))"; }
facts() { orders "$1" && py "print(sorted(c['$1'].orders.index_information()), sorted(c['$1'].list_collection_names()))"; }
spoil() { py 'c.shop.orders.delete_many({})'; }
empty() { py 'c.drop_database("shop")'; }
is_unlocked() { py 'c.shop.bulk.insert_one({})'; }
