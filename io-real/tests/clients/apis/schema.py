"""The Protobuf schema, compiled by Google's protoc. It is independent of the compiler that the server's code comes from."""

import sys

import grpc

from servers import ROOT

sys.path.append(str(ROOT / "proto"))
pb, services = grpc.protos_and_services("tigerchat.proto")
