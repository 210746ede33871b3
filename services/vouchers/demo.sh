#!/usr/bin/env bash
# Starts the voucher service with sample data on this machine: three nodes, the simulated bank, shops, wallets and paper
# notes.
#
#   services/vouchers/demo.sh            builds the binaries if needed, then prints the page URLs and things to try
#   services/vouchers/demo.sh --built    uses the binaries in $CARGO_TARGET_DIR/release without rebuilding them
#
# Press Ctrl-C to stop the demo and remove its data.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
# shellcheck source=ops/prepare.sh
. "$root/ops/prepare.sh"

case "$*" in
'') prepare_build && (cd "$root" && build --bin jangbu --bin jangbud --bin jangbu-vouchers) ;;
--built) ;;
-h | --help) exec sed -n '2,/^set /s/^# \?//p' "$here/demo.sh" ;;
*) echo "error: unknown arguments: $*; see --help" >&2 && exit 2 ;;
esac
need curl
binaries=$CARGO_TARGET_DIR/release
for binary in jangbu jangbud jangbu-vouchers; do
    [ -x "$binaries/$binary" ] || fail "$binary isn't built" "run this without --built"
done
unset "${!JANGBU_@}" # never another cluster than the demo's
PATH=$binaries:$PATH work=$(mktemp -d)
cd "$work"

clean_up() {
    trap '' INT TERM HUP
    jobs -p | xargs -r kill 2>/dev/null || true
    wait
    jangbu dev stop >/dev/null 2>&1 || true
    rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT

# address LOG PREFIX: waits until the last background process prints its address, and returns that.
address() {
    until grep -soP "^$2listening on \K.*" "$1"; do
        kill -0 $! 2>/dev/null || fail "a demo process exited: $(cat "$1")"
        sleep 0.1
    done
}

# put ACTOR URL BODY
put() {
    curl --silent --show-error --fail --retry 10 --noproxy '*' --output /dev/null -X PUT "$2" \
        -H "voucher-actor: $1" -H 'content-type: application/json' -d "$3"
}
# note NUMBER COLUMN: 1 is the serial, 3 the short code, 4 the address in the QR code.
note() { sed -n "$(($1 + 1))p" notes.csv | cut -d, -f"$2"; }
buy() { put "person:$1" "$api/purchases/$((++id))" "{\"wallet\": \"$1\", \"amount\": \"$2\", \"price\": \"$2\"}"; }
pay() { put "person:$1" "$api/payments/$((++id))" "{\"wallet\": \"$1\", \"merchant\": \"$2\", \"amount\": \"$3\"}"; }
sell() { put operator "$operator/paper-sales/$((++id))" "{\"wallet\": \"$1\", \"serials\": [\"$(note "$2" 1)\"]}"; }
redeem() { put "merchant:$1" "$api/redemptions/$((++id))" "{\"merchant\": \"$1\", \"code\": \"$(note "$2" 3)\"}"; }

say "starting"
jangbu dev start >/dev/null
jangbu token create vouchers --role writer --ledgers 410 --out vouchers.token >/dev/null 2>&1
jangbu-vouchers new-secret vouchers.secret
key=$(jangbu-vouchers paper new-key sign.key)
sed -e "s/^paper_keys = .*/paper_keys = [\"$key\"]/" -e 's/^settlement_days = .*/settlement_days = 0/' "$here/terms.toml" >terms.toml
options=(--terms terms.toml --secret-file vouchers.secret --token-file vouchers.token --ca jangbu-dev/certs/client-authority.crt
    --endpoints "$(jangbu dev env | sed -n 's/^export JANGBU_GRPC_ENDPOINTS=//p')")
jangbu-vouchers setup "${options[@]}" --merchants - >/dev/null <<'END'
12,망원시장 과일가게
13,광장시장 빈대떡
14,통인시장 떡집
END
jangbu-vouchers bank --listen 127.0.0.1:0 >bank.log 2>&1 &
bank=$(address bank.log '')
jangbu-vouchers serve "${options[@]}" --bank "$bank" --notice-file notice.toml \
    --dev --listen 127.0.0.1:0 --operator-listen 127.0.0.1:0 >service.log 2>&1 &
url=http://$(address service.log '')
api=$url/v1 operator=http://$(address service.log 'operator: ')/v1 id=1000

jangbu-vouchers paper print --terms terms.toml --secret-file vouchers.secret --signing-key sign.key \
    --url "$url" --series DEMO --amount 10000 --count 20 --out notes.csv >/dev/null
for number in {1..10}; do sell 8 "$number"; done
buy 7 100000; buy 8 50000
pay 7 12 18000; pay 7 13 12000; pay 8 14 9000; redeem 12 1
jangbu-vouchers settle "${options[@]}" >payout.csv 2>settle.log || fail "$(cat settle.log)"
buy 7 50000; pay 7 14 6500; pay 8 12 23000; pay 7 12 4500; redeem 12 2

cat >env.sh <<END
cd ${work@Q} && unset "\${!JANGBU_@}" && PATH=${binaries@Q}:\$PATH api=$api operator=$operator bank=$bank
vouchers() { jangbu-vouchers "\$@" ${options[*]}; }
END
cat <<END

Customer page     $url/           wallet 7 or 8
Shop page         $url/merchant   shop 12, 13 or 14

To pay, enter an amount on the shop page, then open the link below its QR code. While the nodes are stopped, the shop
can accept the sale provisionally, and the customer can pay when the service is back.

Sample 10,000-won notes. Open a link to simulate scanning the note, or enter its short code on the shop page:
  valid      $(note 3 3)   $(note 3 4)
  valid      $(note 4 3)   $(note 4 4)
  redeemed   $(note 1 3)   $(note 1 4)
  unsold     $(note 11 3)   $(note 11 4)

Commands to try in another bash shell:
  . $work/env.sh
  jangbu dev stop       # both pages show the outage, and the shop accepts a valid link provisionally
  printf '[[notices]]\nat = %s\nko = "복구 중입니다."\nen = "We are working on it."\n' \\
    \$(date -u +%FT%TZ) >> notice.toml
  jangbu dev start      # both pages send their queued requests
  vouchers settle       # today is already settled, so this prints payout.csv again
  curl --data-binary @payout.csv http://\$bank/payouts > answer.csv
  vouchers settle --result answer.csv
  vouchers audit --bank \$bank

Ctrl-C stops the demo.
END
wait -n || fail "a demo process exited: $(tail -n 5 bank.log service.log)"
