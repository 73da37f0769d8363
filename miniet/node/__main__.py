"""`python -m miniet.node`: serve a toy node over gRPC."""

from miniet.node.grpc_server import run

if __name__ == "__main__":
    run()
