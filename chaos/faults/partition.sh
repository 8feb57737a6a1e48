#!/bin/sh
# Drops this machine's traffic on the nodes' ports. Clients still reach its router, and ssh keeps
# working. The kernel empties the port set after the timeout, even if nothing calls undo.

rules() {
    cat <<END
table inet ranch_drill
delete table inet ranch_drill
table inet ranch_drill {
    set ports { type inet_service; timeout ${HOLD_S}s; elements = { $NODE_PORTS }; }
    chain cut { tcp sport @ports drop; tcp dport @ports drop; }
    chain input { type filter hook input priority -10; iif != lo jump cut; }
    chain output { type filter hook output priority -10; oif != lo jump cut; }
}
END
}

check() { rules | nft --check --file -; }
inject() { rules | nft --file -; }
undo() { nft delete table inet ranch_drill; }
