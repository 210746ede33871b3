# Each ignored rule would rename a released service, message or enum value. That would break generated clients, and
# a service's name is also a part of every gRPC path.
version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  except:
    - RPC_RESPONSE_STANDARD_NAME # the responses of all services are named `…Reply`
  ignore_only:
    ENUM_VALUE_PREFIX:
      - proto/jangbu/v1/ledger.proto
    ENUM_ZERO_VALUE_SUFFIX:
      - proto/cluster/v1/peer.proto
      - proto/jangbu/v1/ledger.proto
    RPC_REQUEST_RESPONSE_UNIQUE:
      - proto/cluster/v1/operator.proto
      - proto/cluster/v1/peer.proto
    RPC_REQUEST_STANDARD_NAME:
      - proto/cluster/v1/peer.proto
    SERVICE_SUFFIX:
      - proto/cluster/v1/operator.proto
      - proto/cluster/v1/peer.proto
      - proto/jangbu/v1/ledger.proto
