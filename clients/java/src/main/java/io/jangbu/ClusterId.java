package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;

/** The checks of a cluster's id. Each write names its cluster, so that a node of another cluster does nothing. */
final class ClusterId {
    private ClusterId() {}

    static boolean isValid(String text) {
        return text != null && text.matches("[0-9a-f]{32}");
    }

    /** Returns the setting, which may be {@code null}, or throws if it is malformed. */
    static String checked(String setting) {
        if (setting != null && !isValid(setting)) {
            throw new InvalidRequest(
                    "clusterId", "must be 32 lowercase hexadecimal digits (the default is JANGBU_CLUSTER_ID)");
        }
        return setting;
    }

    /** Returns the error for a write by a client that has no cluster id. */
    static InvalidRequest missing() {
        return new InvalidRequest("clusterId",
                "is required for writes: set JANGBU_CLUSTER_ID, or pass the id in the client's settings. "
                        + "`jangbu cluster status` prints the id, and "
                        + "`jangbu dev env` sets it for a development cluster");
    }
}
