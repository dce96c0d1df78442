package member;

import io.grpc.Status;
import tidelog.v1.Common;
import tidelog.v1.Common.ErrorCode;

/** An error that a broker put into its response. */
public final class Refusal extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final boolean isFinal;

    private Refusal(Common.Error error) {
        super(error.getMessage());
        // A member that was removed joins again.
        isFinal = error.hasRetriable() && !error.getRetriable() && !isRemoved(error);
    }

    static void check(Common.Error error) {
        if (error.getCode() != ErrorCode.ERROR_CODE_NONE_VALUE) {
            throw new Refusal(error);
        }
    }

    static boolean isRemoved(Common.Error error) {
        return error.getCode() == ErrorCode.ERROR_CODE_UNKNOWN_MEMBER_ID_VALUE
                || error.getCode() == ErrorCode.ERROR_CODE_FENCED_MEMBER_EPOCH_VALUE;
    }

    /** True if no retry cures this failure of a call. */
    static boolean isFinal(RuntimeException failure) {
        return failure instanceof Refusal refusal
                ? refusal.isFinal
                : Status.fromThrowable(failure).getCode() == Status.Code.UNAUTHENTICATED;
    }
}
