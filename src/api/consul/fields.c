/* The fields that ?filter= can select, for each kind of element. */
#include "api/consul/consul_int.h"

#define END                                                                                        \
    {                                                                                              \
        NULL, FILTER_TEXT, NULL                                                                    \
    }

static const struct filter_field address_fields[] = {
    { "Address", FILTER_TEXT, NULL },
    { "Port", FILTER_NUMBER, NULL },
    END,
};

static const struct filter_field weight_fields[] = {
    { "Passing", FILTER_NUMBER, NULL },
    { "Warning", FILTER_NUMBER, NULL },
    END,
};

/* Instances never have Connect or Proxy settings here. Filters can still name these fields, because
 * clients use them to leave out proxies. */
static const struct filter_field connect_fields[] = {
    { "Native", FILTER_BOOL, NULL },
    END,
};

static const struct filter_field gateway_fields[] = {
    { "Mode", FILTER_TEXT, NULL },
    END,
};

static const struct filter_field upstream_fields[] = {
    { "DestinationType", FILTER_TEXT, NULL },         { "DestinationNamespace", FILTER_TEXT, NULL },
    { "DestinationName", FILTER_TEXT, NULL },         { "Datacenter", FILTER_TEXT, NULL },
    { "LocalBindAddress", FILTER_TEXT, NULL },        { "LocalBindPort", FILTER_NUMBER, NULL },
    { "MeshGateway", FILTER_OBJECT, gateway_fields }, END,
};

static const struct filter_field path_fields[] = {
    { "ListenerPort", FILTER_NUMBER, NULL },  { "Path", FILTER_TEXT, NULL },
    { "LocalPathPort", FILTER_NUMBER, NULL }, { "Protocol", FILTER_TEXT, NULL },
    { "ParsedFromCheck", FILTER_BOOL, NULL }, END,
};

static const struct filter_field expose_fields[] = {
    { "Checks", FILTER_BOOL, NULL },
    { "Paths", FILTER_OBJECTS, path_fields },
    END,
};

static const struct filter_field proxy_fields[] = {
    { "DestinationServiceName", FILTER_TEXT, NULL },
    { "DestinationServiceID", FILTER_TEXT, NULL },
    { "LocalServiceAddress", FILTER_TEXT, NULL },
    { "LocalServicePort", FILTER_NUMBER, NULL },
    { "Mode", FILTER_TEXT, NULL },
    { "Upstreams", FILTER_OBJECTS, upstream_fields },
    { "MeshGateway", FILTER_OBJECT, gateway_fields },
    { "Expose", FILTER_OBJECT, expose_fields },
    END,
};

const struct filter_field consul_instance_fields[] = {
    { "Kind", FILTER_TEXT, NULL },
    { "ID", FILTER_TEXT, NULL },
    { "Service", FILTER_TEXT, NULL },
    { "Tags", FILTER_TEXTS, NULL },
    { "Address", FILTER_TEXT, NULL },
    { "TaggedAddresses", FILTER_OBJECT_MAP, address_fields },
    { "Meta", FILTER_TEXT_MAP, NULL },
    { "Port", FILTER_NUMBER, NULL },
    { "Weights", FILTER_OBJECT, weight_fields },
    { "EnableTagOverride", FILTER_BOOL, NULL },
    { "Proxy", FILTER_OBJECT, proxy_fields },
    { "Connect", FILTER_OBJECT, connect_fields },
    { "SocketPath", FILTER_TEXT, NULL },
    { "PeerName", FILTER_TEXT, NULL },
    END,
};

const struct filter_field consul_check_fields[] = {
    { "Node", FILTER_TEXT, NULL },         { "CheckID", FILTER_TEXT, NULL },
    { "Name", FILTER_TEXT, NULL },         { "Status", FILTER_TEXT, NULL },
    { "Notes", FILTER_TEXT, NULL },        { "Output", FILTER_TEXT, NULL },
    { "ServiceID", FILTER_TEXT, NULL },    { "ServiceName", FILTER_TEXT, NULL },
    { "ServiceTags", FILTER_TEXTS, NULL }, { "Type", FILTER_TEXT, NULL },
    { "PeerName", FILTER_TEXT, NULL },     END,
};

const struct filter_field consul_node_fields[] = {
    { "ID", FILTER_TEXT, NULL },
    { "Node", FILTER_TEXT, NULL },
    { "Address", FILTER_TEXT, NULL },
    { "Datacenter", FILTER_TEXT, NULL },
    { "TaggedAddresses", FILTER_TEXT_MAP, NULL },
    { "Meta", FILTER_TEXT_MAP, NULL },
    { "PeerName", FILTER_TEXT, NULL },
    END,
};

const struct filter_field consul_member_fields[] = {
    { "Name", FILTER_TEXT, NULL },     { "Addr", FILTER_TEXT, NULL },
    { "Port", FILTER_NUMBER, NULL },   { "Tags", FILTER_TEXT_MAP, NULL },
    { "Status", FILTER_NUMBER, NULL }, END,
};

const struct filter_field consul_event_fields[] = {
    { "ID", FILTER_TEXT, NULL },         { "Name", FILTER_TEXT, NULL },
    { "NodeFilter", FILTER_TEXT, NULL }, { "ServiceFilter", FILTER_TEXT, NULL },
    { "TagFilter", FILTER_TEXT, NULL },  { "Version", FILTER_NUMBER, NULL },
    { "LTime", FILTER_NUMBER, NULL },    END,
};

const struct filter_field consul_flat_fields[] = {
    { "ID", FILTER_TEXT, NULL },
    { "Node", FILTER_TEXT, NULL },
    { "Address", FILTER_TEXT, NULL },
    { "Datacenter", FILTER_TEXT, NULL },
    { "TaggedAddresses", FILTER_TEXT_MAP, NULL },
    { "NodeMeta", FILTER_TEXT_MAP, NULL },
    { "ServiceKind", FILTER_TEXT, NULL },
    { "ServiceID", FILTER_TEXT, NULL },
    { "ServiceName", FILTER_TEXT, NULL },
    { "ServiceTags", FILTER_TEXTS, NULL },
    { "ServiceAddress", FILTER_TEXT, NULL },
    { "ServiceTaggedAddresses", FILTER_OBJECT_MAP, address_fields },
    { "ServiceWeights", FILTER_OBJECT, weight_fields },
    { "ServiceMeta", FILTER_TEXT_MAP, NULL },
    { "ServicePort", FILTER_NUMBER, NULL },
    { "ServiceEnableTagOverride", FILTER_BOOL, NULL },
    { "ServiceProxy", FILTER_OBJECT, proxy_fields },
    { "ServiceConnect", FILTER_OBJECT, connect_fields },
    { "ServiceSocketPath", FILTER_TEXT, NULL },
    { "PeerName", FILTER_TEXT, NULL },
    END,
};

const struct filter_field consul_entry_fields[] = {
    { "Node", FILTER_OBJECT, consul_node_fields },
    { "Service", FILTER_OBJECT, consul_instance_fields },
    { "Checks", FILTER_OBJECTS, consul_check_fields },
    END,
};
