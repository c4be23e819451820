#!/bin/bash
# Regenerates the keystores and certificates in this directory. They protect nothing and are for tests only.
# Needs keytool, and OpenSSL before 3.2: later releases cannot issue X.509 version 1.
set -euo pipefail
export LC_ALL=C.UTF-8
out=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

cat >ca.conf <<'CONF'
[ca]
default_ca = test
[test]
database = index
new_certs_dir = .
serial = serial
default_md = sha256
unique_subject = no
policy = policy
[policy]
commonName = supplied
[root]
basicConstraints = critical,CA:TRUE
[leaf]
subjectAltName = DNS:localhost,IP:127.0.0.1
CONF
touch index
echo 01 >serial

# issue NAME COMMON_NAME KEY_TYPE LAST_YEAR OPTIONS...
issue() {
  local name=$1 subject=/CN=$2 key=$3 year=$4
  shift 4
  openssl req -new -nodes -newkey "$key" -keyout "$name.key" -subj "$subject" -out "$name.csr"
  openssl ca -batch -notext -config ca.conf -in "$name.csr" -out "$name.crt" \
    -startdate 20200101000000Z -enddate "${year}0101000000Z" "$@"
}
openssl ecparam -name prime256v1 -out p256
by_ca=(-cert ca.crt -keyfile ca.key)
issue ca "Test CA" rsa:2048 2120 -selfsign -keyfile ca.key -extensions root
issue other "Test CA" rsa:2048 2120 -selfsign -keyfile other.key -extensions root
issue self-signed self-signed ec:p256 2120 -selfsign -keyfile self-signed.key -extensions root
issue broker broker rsa:2048 2120 "${by_ca[@]}" -extensions leaf
issue client client ec:p256 2120 "${by_ca[@]}" -extensions leaf
issue v1 v1 ec:p256 2120 "${by_ca[@]}"
issue v1-expired v1-expired ec:p256 2021 "${by_ca[@]}"

rm -f "$out"/*.{p12,jks}
cp ca.crt "$out/ca.pem"
cp other.crt "$out/other-ca-same-name.pem"
openssl x509 -in ca.crt -outform der -out "$out/ca.der"
for name in self-signed v1 v1-expired; do
  cat "$name.crt" "$name.key" >"$out/$name.pem"
done
cat ca.crt broker.crt broker.key >"$out/broker-ca-first.pem"
openssl pkcs8 -topk8 -v2 aes256 -iter 16 -in broker.key -passout pass:changeit | cat broker.crt - >"$out/broker-encrypted.pem"
openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -iter 16 -in broker.key -passout pass:changeit | cat broker.crt - >"$out/broker-pbe-3des.pem"
openssl pkcs8 -topk8 -v2 des3 -iter 16 -in broker.key -passout pass:changeit | cat broker.crt - >"$out/broker-pbes2-3des.pem"

# Few iterations keep unoptimized tests fast.
export_p12=(openssl pkcs12 -export -iter 16 -passout pass:changeit)
"${export_p12[@]}" -legacy -name broker -in broker.crt -inkey broker.key -certfile ca.crt -out "$out/broker-legacy.p12"
"${export_p12[@]}" -in client.crt -inkey client.key -out "$out/client.p12"
"${export_p12[@]}" -nokeys -in ca.crt -out "$out/trust-openssl.p12"

keytool=(keytool -J-Dkeystore.pkcs12.{keyPbe,certPbe,mac}IterationCount=16 -noprompt)
from=(-importkeystore -srckeystore "$out/broker-legacy.p12" -srcstorepass changeit -srcalias broker -deststorepass changeit)
"${keytool[@]}" "${from[@]}" -destkeystore "$out/broker.p12" -deststoretype PKCS12
"${keytool[@]}" "${from[@]}" -destkeystore "$out/broker.jks" -deststoretype JKS -destkeypass schlüssel
# Kafka's documentation also puts the CA into the broker's keystore.
for store in {broker,trust}.p12:PKCS12 {broker,trust}.jks:JKS; do
  "${keytool[@]}" -importcert -alias CARoot -file ca.crt -keystore "$out/${store%:*}" -storetype "${store#*:}" -storepass changeit
done
chmod 644 "$out"/*.{p12,jks,pem,der}
