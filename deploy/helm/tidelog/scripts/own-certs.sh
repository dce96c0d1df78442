# shellcheck shell=sh
# Copies broker $ID's certificate files to /certs, and again whenever its secret changes.
trap exit TERM
umask 077
[ -e "/secrets/$ID/tls.key" ] || echo "waiting for the secret $SECRET" >&2
while :; do
    # The key comes last, because the broker starts once it is there.
    for file in ca.crt tls.crt tls.key; do
        cmp -s "/secrets/$ID/$file" "/certs/$file" && continue
        [ -e "/secrets/$ID/$file" ] || break
        cat "/secrets/$ID/$file" >/certs/.new && mv /certs/.new "/certs/$file" && echo "copied $file"
    done
    sleep 5 &
    wait
done
